"""The figures and limits that the README repeats by hand are those of the pages that own them."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]


def rows(page, start):
    """The cells of a table's rows, from the row that begins with `start` to the table's end."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    lines = text[text.index(f"\n| {start}") + 1 :].partition("\n\n")[0].splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]


def missing_in_readme(*phrases):
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    return [phrase for phrase in phrases if phrase not in readme]


def test_readme_has_the_current_figures_of_speed():
    """New figures in docs/performance.md leave no old ones in the README."""
    peak, *_ = rows("performance.md", "writes a second |")
    ratio, spread = peak[3].removesuffix(")").split(" (")
    _, p99, cpu, _ = rows("performance.md", "median |")
    page, _, get, written, *_ = ([cell.split()[0] for cell in row[1:]] for row in rows("performance.md", "a page |"))
    sockets = rows("performance.md", "time until a message has reached")[0][3].split()[0]
    killed, frozen = rows("performance.md", "is killed")
    ratios = [row[-1].split()[0] for row in rows("performance.md", "tasks a second")]
    rates, latencies = (" to ".join(sorted({*pair}, key=float)) for pair in (ratios[:2], ratios[2:4]))
    celery_rate, celery_time = (
        row[3].split()[0] for row in rows("performance.md", "tasks a second, from a backlog")[:2]
    )

    assert not missing_in_readme(
        f"sustain {peak[1]} writes a second, {ratio} times",
        f"({spread} in three rounds)",
        f"p99 is {p99[1]} and etcd's is {p99[2]} ({p99[3].partition('(')[2].removesuffix(')')} of",
        f"needs {cpu[3].split()[0]} of etcd's CPU time",
        f"pauses for {killed[1]} in the median",
        f"it pauses for {killed[3]}",
        f"are {frozen[1]} with kvorum and {frozen[3]} with etcd",
        f"runs {rates} times as many tasks",
        f"takes {latencies} times as long",
        f"has {celery_rate} of the rate, and a single task takes {celery_time} times as long",
        f"have {page[0]} of their rate on a plain Redis",
        f"`get` has {get[0]} times Redis's rate, and a `set` {written[0]}",
        f"a page has {page[2]}",
        f"websockets in {sockets} of the time",
    )


def test_readme_has_the_limits_of_the_contract():
    """The README names the main limits on the spot."""
    _, _, key, value, transaction, operations, *_ = (row[1] for row in rows("contract.md", "limit | default"))
    key_kib = int(key.removesuffix(" bytes").replace(",", "")) / 1024

    assert not missing_in_readme(
        f"a key may have {key_kib:g} KiB, a value {value}, and a transaction {transaction} or {operations} writes"
    )


def test_capacity_page_has_the_requests_of_the_chart():
    """The page says which fleet the chart's default is for."""
    (_, cpu, memory), *_ = rows("operations/capacity.md", "up to 100 programs")

    values = (ROOT / "helm/kvorum/values.yaml").read_text(encoding="utf-8")
    assert f"\nresources:\n  requests:\n    cpu: {cpu}\n    memory: {memory}\n" in values
