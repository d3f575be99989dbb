"""The same few transactions for each system, which must all give the same responses.

The load generator ignores responses, so a system that skipped a part of the work would look faster.
"""

import random
import re
import sys
from collections.abc import Iterator
from typing import NamedTuple

# Of each of the five kinds.
ROUNDS = 40
# Even the shrunk rows of `--quick` have these names, and so many customers and items.
LAST_NAMES = ("BARBARBAR", "BARBARABLE", "BAROUGHTPRI", "BARABLEESE")
CUSTOMERS = 150
ITEMS = 5000
TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)")


class Transaction(NamedTuple):
    # Of the module, with its request in JSON.
    method: str
    request: dict[str, object]
    # The call of PostgreSQL's function.
    call: str


def one_of_each(dice: random.Random, warehouses: int) -> Iterator[Transaction]:
    # With few districts and customers, the queries see what the commands have changed.
    home, other = dice.randint(1, warehouses), dice.randint(1, warehouses)
    district, customer = dice.randint(1, 2), dice.randint(1, CUSTOMERS)
    place: dict[str, object] = {"warehouseId": home, "districtId": district}
    name = dice.choice(["", dice.choice(LAST_NAMES)])
    by: dict[str, object] = {"lastName": name} if name else {"customerId": customer}

    items = [dice.randint(1, ITEMS) for _ in range(dice.randint(5, 15))]
    suppliers = [dice.choice([home, home, other]) for _ in items]
    quantities = [dice.randint(1, 10) for _ in items]
    lines = [
        {"itemId": item, "supplyWarehouseId": supplier, "quantity": quantity}
        for item, supplier, quantity in zip(items, suppliers, quantities, strict=True)
    ]
    arrays = f"array{items}, array{suppliers}, array{quantities}"
    request = place | {"customerId": customer, "lines": lines}
    yield Transaction("NewOrder", request, f"new_order({home}, {district}, {customer}, {arrays})")

    cents = dice.randint(100, 500_000)
    request = place | {"customer": place | {"warehouseId": other} | by, "amount": cents}
    call = f"payment({home}, {district}, {cents}, {other}, {district}, {customer}, '{name}')"
    yield Transaction("Payment", request, call)

    call = f"order_status({home}, {district}, {customer}, '{name}')"
    yield Transaction("OrderStatus", {"customer": place | by}, call)
    yield Transaction("Delivery", {"warehouseId": home, "carrierId": 7}, f"delivery({home}, 7)")
    request = place | {"threshold": 20}
    yield Transaction("StockLevel", request, f"stock_level({home}, {district}, 20)")


def transactions(warehouses: int) -> list[Transaction]:
    dice = random.Random(1)
    return [each for _ in range(ROUNDS) for each in one_of_each(dice, warehouses)]


def values(response: object) -> list[str]:
    """The values in a response, sorted, because the systems name and order their fields freely."""
    if isinstance(response, dict):
        return values(list(response.values()))
    if isinstance(response, list):
        return sorted(value for part in response for value in values(part))
    # Protobuf's JSON may leave out default values, and writes large numbers as text.
    text = "" if response is None else str(response)
    return [] if text in ("", "0") else ["a time" if TIME.fullmatch(text) else text]


def check_same(sent: list[Transaction], responses: dict[str, list[object]]) -> None:
    """Exits unless all systems have given the same responses, apart from their times."""
    (first, expected), *others = responses.items()
    for name, given in others:
        for transaction, theirs, ours in zip(sent, expected, given, strict=True):
            if values(theirs) != values(ours):
                sys.exit(f"error: for {transaction.call}, {first} has {theirs}, and {name} {ours}")
