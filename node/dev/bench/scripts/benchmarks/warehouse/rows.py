"""The rows with which the warehouse begins, and the requests of its clients."""

from collections.abc import Iterator
from itertools import islice
from typing import Any

Message = dict[str, Any]

# Each rare kind of article, and of order, occurs once among this many.
CYCLE = 64
FEWEST_ROWS = 1000
BATCH_ROWS = 200
ARTICLES_OF_A_SUPPLIER = 25
DAY_SECONDS = 86_400
# The rare kinds of orders, by their place in the cycle.
COLLECTED, NO_POSTCODE, REPEATED_LINE, ABANDONED = 7, 23, 39, 55


def sku(article: int) -> str:
    return f"sku-{article:07}"


def barcode(article: int) -> str:
    return f"400{article:010}"


class Rows:
    """A fifth of the rows are articles, and the others are orders."""

    def __init__(self, count: int) -> None:
        self.articles = count // 5 // CYCLE * CYCLE
        # Two more articles are in `old_articles`.
        self.orders = count - self.articles - 2

    def batches(self) -> Iterator[Message]:
        """The requests of `Load`."""
        for field, rows in (("articles", self.old_articles()), ("orders", self.old_orders())):
            while batch := list(islice(rows, BATCH_ROWS)):
                yield {field: batch}

    def old_articles(self) -> Iterator[Message]:
        yield from map(self.article, range(self.articles))

        # In the middle of the map and of the index, two barcodes that differ only in case.
        middle = self.article(self.articles // 2)
        for letter in "aA":
            yield middle | {field: middle[field] + letter for field in ("sku", "barcode")}

    def old_orders(self) -> Iterator[Message]:
        """Some in the middle of the map and of the index are irregular. No client reads those."""
        middle = self.orders // 2
        former = {"customer": "customer-3-former"}
        exhibit: Message = {"customer": "showroom", "state": "STATE_RESERVED", "invoice": ""}
        irregular: dict[int, Message] = {
            middle: former | {"placedOn": "14.03.2024"},
            middle + 10: former | {"email": "none"},
            middle + 20: former | {"placedOn": "2023-06-01", "invoice": "A1"},
            middle + 30: exhibit | {"holdSeconds": 365 * DAY_SECONDS},
        }
        for number in range(1, self.orders + 1):
            shipped = {"id": number, "state": "STATE_SHIPPED", "invoice": f"A{number}"}
            yield self.order(number) | shipped | irregular.get(number, {})

    def article(self, number: int) -> Message:
        is_in_yard = number % CYCLE == CYCLE // 2
        return {
            "sku": sku(number),
            "barcode": barcode(number),
            "supplier": f"supplier-{number // ARTICLES_OF_A_SUPPLIER}",
            "location": "" if is_in_yard else f"{'abcdefg'[number % 7]}-{number % 40}",
            "cents": 100 + number % 9900,
            "onHand": 1_000_000,
        }

    def scattered(self, number: int) -> int:
        """An article. `CYCLE` numbers in a row give each kind of article once."""
        return number * 7919 % self.articles

    def customer(self, number: int) -> str:
        return f"customer-{number * 7919 % (self.orders // 8)}"

    def order(self, number: int) -> Message:
        kind = number % CYCLE
        first = self.scattered(number)
        second = first if kind == REPEATED_LINE else (first + 1) % self.articles
        order = {
            "customer": self.customer(number),
            "email": f"{self.customer(number)}@firm-{number % 500}.example",
            "address": {"country": "DE", "postcode": str(10_000 + number % 89_999)},
            "lines": [{"sku": sku(first), "quantity": 2}, {"sku": sku(second), "quantity": 1}],
            "holdSeconds": 900,
            "placedOn": f"2026-{1 + number % 12:02}-{1 + number % 28:02}",
        }

        if kind == COLLECTED:
            return order | {"address": None, "holdSeconds": DAY_SECONDS}
        if kind == NO_POSTCODE:
            return order | {"address": {"country": "HK"}}
        if kind == ABANDONED:
            return order | {"holdSeconds": 2}
        return order

    def is_shipped(self, number: int) -> bool:
        """Whether its customer completes a new order. The others stay until their timers run."""
        return number % CYCLE not in (COLLECTED, ABANDONED)
