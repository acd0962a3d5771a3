"""Sends random requests of every kind that changes keys or leases. etcd rejects many of them when it applies them."""

import random
from collections import Counter

from support.etcd.gateway import GatewayError, encode_base64

KEYS = [f"/{group}/{number}".encode() for group in "abcd" for number in range(5)]
LEASES = range(1, 7)
OPERANDS = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}


class RandomRequests:
    """Avoids the requests whose result depends on the patch release, or on the member that answers.

    Args:
        root: A gateway with all permissions.
        limited: Gateways of users with fewer permissions.
        is_strict: True for etcd 3.7 and later, whose releases and members check a transaction in the same way.
    """

    def __init__(self, seed, root, limited=(), *, is_strict=False):
        self.dice = random.Random(seed)
        self.root, self.limited, self.is_strict = root, limited, is_strict
        self.revision = root.read_revision()
        self.member_id = root.call("maintenance/status")["header"]["member_id"]
        self.alarm = None
        self.is_limited = self.is_plain = False
        self.errors = Counter()

    def send(self, count):
        kinds = {self.put: 25, self.delete: 6, self.txn: 40, self.grant: 8, self.revoke: 4, self.compact: 3}
        for _ in range(count):
            if self.dice.random() < (0.15 if self.alarm else 0.02):
                self.toggle_alarm()
            gateway = self.dice.choice([self.root, *(self.limited if self.is_strict or not self.alarm else ())])
            self.is_limited = gateway is not self.root
            self.is_plain = self.is_limited and not self.is_strict
            [kind] = self.dice.choices(list(kinds), list(kinds.values()))
            try:
                self.revision = int(gateway.call(*kind())["header"]["revision"])
            except GatewayError as error:
                self.errors[str(error).rpartition(": ")[2]] += 1
        if self.alarm:
            self.toggle_alarm()

    def toggle_alarm(self):
        kind = self.alarm or self.dice.choice(["NOSPACE", "NOSPACE", "CORRUPT"])
        action = "DEACTIVATE" if self.alarm else "ACTIVATE"
        self.root.call("maintenance/alarm", {"action": action, "memberID": self.member_id, "alarm": kind})
        self.alarm = None if self.alarm else kind

    def chance(self, probability):
        return self.dice.random() < probability

    def value(self):
        return encode_base64(self.dice.choice([b"", b"x", b"y", b"z" * 3000]))

    def near_revision(self):
        return self.revision - self.dice.choice([-2, 0, 0, 1, 5, 20, 60])

    def keys(self, *, may_be_open=True):
        key = self.dice.choice(KEYS)
        ends = [b""] * 5 + [key[:3] + b"9", key[:3] + b"3", self.dice.choice(KEYS)] + [b"\0"] * may_be_open
        end = self.dice.choice(ends)
        # Whether a user may use a range without keys depends on the shape of etcd's tree of permissions.
        is_uncertain = self.is_limited and b"\0" < end <= key
        return {"key": encode_base64(key), "range_end": encode_base64(b"" if is_uncertain else end)}

    def put(self, *, has_options=True):
        body = {"key": encode_base64(self.dice.choice(KEYS)), "prev_kv": has_options and self.chance(0.2)}
        body |= {"ignore_value": True} if self.chance(0.1) else {"value": self.value()}
        if self.chance(0.1):
            body["ignore_lease"] = True
        elif has_options and self.chance(0.3):
            body["lease"] = self.dice.choice(LEASES)
        return "kv/put", body

    def delete(self, *, may_be_open=True):
        return "kv/deleterange", self.keys(may_be_open=may_be_open) | {"prev_kv": self.chance(0.3)}

    def compare(self):
        target = self.dice.choice([*OPERANDS, "VALUE"])
        number = self.dice.randrange(4) if target in ("VERSION", "LEASE") else self.near_revision() * self.chance(0.7)
        operand = {"value": self.value()} if target == "VALUE" else {OPERANDS[target]: number}
        result = self.dice.choice(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])
        return self.keys() | operand | {"target": target, "result": result}

    def operation(self, depth):
        kind = self.dice.random()
        if kind < 0.2 and depth < 2 and not self.is_plain and not self.alarm:
            return {"request_txn": self.txn(depth + 1)[1]}
        if 0.2 <= kind < 0.35 and not self.is_plain:
            revision = self.near_revision() if depth or self.is_strict else 0
            return {"request_range": self.keys() | {"revision": revision}}
        if 0.35 <= kind < 0.5:
            # etcd does not notice that an open range has the key of a later put, and can crash.
            return {"request_delete_range": self.delete(may_be_open=False)[1]}
        return {"request_put": self.put(has_options=not self.is_plain)[1]}

    def txn(self, depth=0):
        branches = {
            name: [self.operation(depth) for _ in range(self.dice.randrange(4))] for name in ("success", "failure")
        }
        return "kv/txn", branches | {"compare": [self.compare() for _ in range(self.dice.choice([0, 1, 1, 1, 2]))]}

    def grant(self):
        return "lease/grant", {"ID": self.dice.choice(LEASES), "TTL": self.dice.choice([3600, 7200, 10**10])}

    def revoke(self):
        return "lease/revoke", {"ID": self.dice.choice(LEASES)}

    def compact(self):
        return "kv/compaction", {"revision": max(1, self.near_revision()), "physical": True}
