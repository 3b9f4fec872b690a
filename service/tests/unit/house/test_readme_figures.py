"""The figures and limits that the README repeats by hand are those of the pages that own them."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[4]


def rows(page, start):
    """The cells of a table's rows, from the row that begins with `start` to the table's end."""
    text = (ROOT / "docs" / page).read_text(encoding="utf-8")
    lines = text[text.index(f"\n| {start}") + 1 :].partition("\n\n")[0].splitlines()
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in lines]


def median(cell):
    """A figure without the range behind it."""
    return cell.split()[0]


def missing_in_readme(*phrases):
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    return [phrase for phrase in phrases if phrase not in readme]


def test_readme_has_the_current_figures_of_speed():
    """New figures in docs/performance.md leave no old ones in the README."""
    peak, *_ = rows("performance.md", "writes a second, on average")
    killed, frozen = rows("performance.md", "is killed")
    performance = (ROOT / "docs/performance.md").read_text(encoding="utf-8")
    to_etcd, to_redis, _ = re.findall(r"\| \*\*([\d.]+)\*\*", performance)  # the geometric means
    _, page, _, durable_page, _ = rows("performance.md", "a page |")[0]
    celery_rate, celery_time, *_ = (row[3] for row in rows("performance.md", "tasks a second, from a backlog"))
    ratios = [median(row[-1]) for row in rows("performance.md", "tasks a second")]
    rates, latencies = (" to ".join(sorted({*pair}, key=float)) for pair in (ratios[:2], ratios[2:4]))

    assert not missing_in_readme(
        f"{median(peak[3])} times the rate ({peak[1]} a second)",
        f"etcd: {killed[2]}, or {frozen[2]} | {killed[1]}, or {frozen[1]}",
        f"{to_etcd} times etcd's rate, and {to_redis} of Redis's",
        f"{page.replace(' ', ' of the rate ', 1)}, or {median(durable_page)} with the durable cache",
        f"{median(celery_rate)} of the rate; one task takes {median(celery_time)} times as long",
        f"{rates} times the rate; one task takes {latencies} times as long",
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
    (_, cpu, memory), *_ = rows("operations/production.md", "up to 100 programs")

    values = (ROOT / "helm/kvorum/values.yaml").read_text(encoding="utf-8")
    assert f"\nresources:\n  requests:\n    cpu: {cpu}\n    memory: {memory}\n" in values
