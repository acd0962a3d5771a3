"""A plugin for KMS v2, as a program: `python kms_plugin.py ENDPOINT DIRECTORY`. `support.kubernetes.kms` starts it.

It appends the key id of each `Decrypt` to the file `calls`. While the file `hold` exists, it does not answer these.
"""

from __future__ import annotations

import secrets
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

KEY_IDS = ("key-1", "key-2")
"""The keys that the service has. It encrypts with the first."""

ANNOTATIONS = {b"region.kms.example": b"north", b"version.kms.example": b"\x00\x01"}

_MASTER = AESGCM(bytes(range(32)))

Fields = list[tuple[int, bytes]]


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def encode(fields: Fields) -> bytes:
    return b"".join(bytes([number << 3 | 2]) + _varint(len(value)) + value for number, value in fields)


def decode(message: bytes) -> Fields:
    """Decodes a message that has only strings and messages."""
    fields, stream = [], iter(message)
    for tag in stream:
        length = shift = 0
        for byte in stream:
            length, shift = length | (byte & 127) << shift, shift + 7
            if byte < 128:
                break
        fields.append((tag >> 3, bytes(next(stream) for _ in range(length))))
    return fields


def annotations(number: int) -> Fields:
    return [(number, encode([(1, name), (2, value)])) for name, value in ANNOTATIONS.items()]


def wrap(seed: bytes) -> bytes:
    nonce = secrets.token_bytes(12)
    return nonce + _MASTER.encrypt(nonce, seed, None)


def serve(endpoint: str, directory: Path) -> None:
    import grpc  # noqa: PLC0415 - its threads must not run in the process of the tests, which forks

    def status(_request: bytes, _context: grpc.ServicerContext) -> bytes:
        return encode([(1, b"v2"), (2, b"ok"), (3, KEY_IDS[0].encode())])

    def encrypt(request: bytes, _context: grpc.ServicerContext) -> bytes:
        return encode([(1, wrap(dict(decode(request))[1])), (2, KEY_IDS[0].encode()), *annotations(3)])

    def decrypt(request: bytes, context: grpc.ServicerContext) -> bytes:
        fields = decode(request)
        wrapped, uid, key_id = (dict(fields)[number] for number in (1, 2, 3))
        with (directory / "calls").open("ab") as calls:
            calls.write(key_id + b"\n")
        while (directory / "hold").exists():
            time.sleep(0.01)
        if key_id.decode() not in KEY_IDS:
            context.abort(grpc.StatusCode.NOT_FOUND, "the key was destroyed\x1b[2J")
        if not uid or sorted(one for one in fields if one[0] == 4) != annotations(4):
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "the request is incomplete")
        return encode([(1, _MASTER.decrypt(wrapped[:12], wrapped[12:], None))])

    methods = {one.__name__.title(): grpc.unary_unary_rpc_method_handler(one) for one in (status, encrypt, decrypt)}
    service = grpc.method_handlers_generic_handler("v2.KeyManagementService", methods)
    server = grpc.server(ThreadPoolExecutor(8), [service])
    server.add_insecure_port(endpoint.replace("unix:///@", "unix-abstract:"))
    server.start()
    (directory / "ready").touch()
    server.wait_for_termination()


if __name__ == "__main__":
    serve(sys.argv[1], Path(sys.argv[2]))
