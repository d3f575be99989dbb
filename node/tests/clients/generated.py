"""A client that openapi-python-client has generated from /openapi.json.

usage: generated.py URL, with the package `shop` in PYTHONPATH

Each method of the module returns its request. Exits with code 0 on success.
"""

import io
import sys

from shop import AuthenticatedClient
from shop.api.google_api_shop import (
    google_api_shop_get,
    google_api_shop_get_rest,
    google_api_shop_get_rest_2,
    google_api_shop_get_rest_4,
    google_api_shop_get_rest_6,
    google_api_shop_put_rest,
    google_api_shop_upload_rest,
)
from shop.models import GoogleApiItem, GoogleApiOrder, GoogleApiState
from shop.types import File


def expect(found: object, expected: object) -> None:
    if found != expected:
        sys.exit(f"{found!r}, not {expected!r}")


def main(url: str) -> None:
    client = AuthenticatedClient(url, token="secret")
    order = GoogleApiOrder(name="a", cents="7", state=GoogleApiState.OPEN)
    expect(google_api_shop_get.sync(client=client, body=order), order)
    shop = google_api_shop_get_rest.sync("a b", client=client, paid=False, first_item_count=2)
    expect(shop.to_dict(), {"name": "shops/a b", "paid": False, "firstItem": {"count": 2}})
    expect(google_api_shop_get_rest_2.sync("a", "7", client=client).name, "shops/a/orders/7")
    expect(google_api_shop_get_rest_4.sync("a", "b", client=client).name, "a/b")
    expect(google_api_shop_get_rest_6.sync(client=client, tags=["x", "y"]), ["x", "y"])
    item = GoogleApiItem(count=2)
    put = google_api_shop_put_rest.sync("a", client=client, body=item, idempotency_key="k-1")
    expect(put.to_dict(), {"firstItem": {"id": "a", "count": 2}})
    raw = google_api_shop_upload_rest.sync(client=client, body=File(io.BytesIO(b"\xff")))
    expect(raw.payload.read(), b"\xff")
    refused = google_api_shop_get_rest.sync("a", client=AuthenticatedClient(url, token="wrong"))
    expect(refused.code, "unauthenticated")


main(*sys.argv[1:])
