"""A browser's tab with the console in it: what a user does there, and what must hold of all that it shows."""

import os
from pathlib import Path

PATIENCE_MS = 60_000
WIDE, NARROW = {"width": 1360, "height": 800}, {"width": 390, "height": 800}
TOKENS = {"ops": "b7e1" * 16, "shop": "5a0c" * 16, "reader": "d94f" * 16}

GRAVE_RULES_ONLY = """() => axe.configure({ rules: axe._audit.rules
    .filter(({ impact }) => impact === "minor" || impact === "moderate").map(({ id }) => ({ id, enabled: false })) })"""
"""A finding has the impact of its rule, so FINDINGS would drop all that the others find."""
FINDINGS = """async (rules) => (await axe.run({
        ...rules, preload: false, selectors: false, resultTypes: ["violations"],
    })).violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`))"""
TOO_WIDE = """() => [document.documentElement, ...document.querySelectorAll("dialog, .card")]
    .filter((each) => each.scrollWidth > each.clientWidth).map((each) => `${each.tagName} ${each.className}`)"""
LOOKS = (
    ("dark", WIDE, {"runOnly": ["color-contrast", "link-in-text-block"]}),
    ("light", NARROW, {"runOnly": ["scrollable-region-focusable", "link-name"]}),
    ("light", WIDE, {}),
)
"""Colours, size, and the rules of axe-core that depend on them; at last all rules."""


def expect(actual):
    """Playwright's assertions, with more patience."""
    from playwright import sync_api  # noqa: PLC0415 - only a running test needs Playwright

    sync_api.expect.set_options(timeout=PATIENCE_MS)
    return sync_api.expect(actual)


class Tab:
    def __init__(self, window, axe, address):
        self.address, self._axe = address, axe
        self.errors, self.requests = [], []
        self.page = window.new_page()
        self.page.set_default_timeout(PATIENCE_MS)
        self.page.on("console", lambda line: line.type in {"error", "warning"} and self.errors.append(line.text))
        self.page.on("pageerror", lambda error: self.errors.append(error.stack))
        self.page.on("request", lambda request: self.requests.append(request.url))
        self.main, self.header, self.dialog = map(self.page.locator, ("main", "header", "dialog"))
        self.rows = self.main.locator("tbody tr")
        self.value = self.main.get_by_role("group", name="Value", exact=True)
        self.page.goto(address)

    def follow(self, *links):
        for name in links:
            self.page.get_by_role("link", name=name, exact=True).first.click()

    def browse(self, *subspaces, key=None):
        self.follow("Keys", *(f"{name} (subspace)" for name in subspaces), *([key] if key else []))

    def button(self, name):
        return self.page.get_by_role("button", name=name, exact=True)

    def field(self, label):
        return self.page.get_by_role("textbox", name=label)

    def row(self, text):
        return self.rows.filter(has_text=text)

    def cell(self, row, column):
        return self.row(row).locator(f'td[data-label="{column}"]')

    def shows(self, text):
        expect(self.page.locator("body")).to_contain_text(text)

    def send_token(self, token):
        self.page.get_by_label("Token").fill(token)
        self.button("Log in").click()

    def log_in(self, user):
        self.follow("Log in")
        self.shows("Use the token of a kvorum user.")  # the view before may have a login form too, which is replaced
        self.send_token(TOKENS[user])
        expect(self.header.locator(".user")).to_have_text(user)

    def allow_edits(self):
        self.page.get_by_role("switch", name="Allow edits").check()

    def edit(self, text):
        self.button("Edit").click()
        self.field("Value").fill(text)

    def inspect(self, name):
        """What is shown is accessible and fits the window. With SCREENSHOTS=FOLDER, pictures of it go there."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(self._axe)  # through the debugger, so the page's policy stays in force
            self.page.evaluate(GRAVE_RULES_ONLY)
        for colours, size, rules in LOOKS:
            look = f"{name}-{colours}-{size['width']}"
            self.page.emulate_media(color_scheme=colours)
            self.page.set_viewport_size(size)
            if folder := os.environ.get("SCREENSHOTS"):
                self.page.screenshot(path=Path(folder, f"{look}.png"))
            too_wide, findings = self.page.evaluate(TOO_WIDE), self.page.evaluate(FINDINGS, rules)
            assert not too_wide, f"{look} scrolls sideways: {too_wide}"
            assert not findings, "\n".join([look, *findings])
