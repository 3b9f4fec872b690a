"""Back ends for frameworks: one public module for each. DESIGN.md describes the rooms behind them."""
