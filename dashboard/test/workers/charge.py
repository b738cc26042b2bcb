"""A program for `codeq worker run` that charges an order. It fails in three ways, until the file in its argument exists."""

import json
import sys
from pathlib import Path
from typing import Any


def charge(order: dict[str, Any]) -> dict[str, Any]:
    """Returns the receipt of an order."""
    print(f"charging order {order['id']}", file=sys.stderr)
    if order["gateway"] == "slow":
        raise TimeoutError("the gateway did not answer within 30 s")
    card = order["card"] if not Path(sys.argv[1]).exists() else {"last4": "0000"}
    return {"card": card["last4"], "unitPrice": order["total"] / order["quantity"]}


json.dump(charge(json.load(sys.stdin)["order"]), sys.stdout)
