"""The fixture for the tests of credentials."""

import logging

import pytest

from support.stores.cloud_machine import KEY, SECRET, Machine
from support.stores.http_server import FixedAnswerServer, raw_answer


@pytest.fixture
def machine(tmp_path, monkeypatch, caplog):
    caplog.set_level(logging.DEBUG, logger="dcos_etcd")
    with FixedAnswerServer() as store, FixedAnswerServer() as service:
        store.raw = raw_answer(404)
        yield Machine(tmp_path, store, service, monkeypatch)
    assert not [record for record in caplog.get_records("call") if SECRET in record.message or KEY in record.message]
