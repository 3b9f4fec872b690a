"""
Back ends for frameworks: one module for each, which alone imports its framework.

They use only the public client. `connection` runs their logic, and `values` stores values of any size.
"""
