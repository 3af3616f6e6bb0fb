"""Prints results as Markdown tables, each row as soon as it is known."""

from collections.abc import Sequence
from statistics import median


def header(*titles: str) -> None:
    print()
    row(*titles)
    row(*["---"] * len(titles))


def row(*cells: str | float) -> None:
    texts = [cell if isinstance(cell, str) else f"{cell:,.0f}" for cell in cells]
    print(f"| {' | '.join(texts)} |", flush=True)


def ratio(these: Sequence[float], those: Sequence[float]) -> str:
    """The median of the ratios within each round, in which the machine's speed cancels out."""
    return f"{median(this / that for this, that in zip(these, those, strict=True)):.2f}"


def scatter(these: Sequence[float], those: Sequence[float]) -> str:
    """The lowest and the highest of the ratios within each round."""
    ratios = [this / that for this, that in zip(these, those, strict=True)]
    return f"{min(ratios):.2f} to {max(ratios):.2f}"
