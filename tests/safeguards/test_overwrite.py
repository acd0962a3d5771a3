"""No upload replaces another, even if its key may not look at the name."""

from uuid import uuid4

import pytest

import dcos_etcd
from support.command_line import call_main
from support.faults.faulty_servers import FaultyHttpProxy, _ProxyRequestHandler


def allow_only_writes(request):
    return None if request.startswith(("PUT", "POST")) else "403 AccessDenied"


@pytest.fixture
def url(object_store, archive):
    """The URL of an object that has all keys of `archive`."""
    return str(dcos_etcd.export(archive, f"{object_store.url}/{uuid4()}/a.db").path)


def export_again(object_store, archive, url, choose_fault):
    """Exports data with another revision to `url`, and checks that the object stays."""
    revision = dcos_etcd.status(url).revision
    with FaultyHttpProxy(object_store.endpoint, choose_fault) as proxy:
        done = call_main("export", archive, url, "--bump-revision=5", AWS_ENDPOINT_URL=proxy.url)
    assert dcos_etcd.status(url).revision == revision
    return done


def test_the_store_protects_a_name_that_the_key_cannot_read(object_store, archive, url):
    done = export_again(object_store, archive, url, allow_only_writes)

    assert (done.returncode, "exists already" in done.stderr) == (1, True), done.stderr


def test_the_store_protects_a_name_that_was_free_a_moment_ago(object_store, archive, url):
    done = export_again(object_store, archive, url, lambda request: 404 if request.startswith("HEAD") else None)

    assert (done.returncode, "exists already" in done.stderr) == (1, True), done.stderr


def test_a_store_that_ignores_the_condition_is_refused(object_store, archive, url, monkeypatch):
    parse = _ProxyRequestHandler.parse_request

    def drop_condition(handler):
        is_valid = parse(handler)
        del handler.headers["If-None-Match"]
        return is_valid

    monkeypatch.setattr(_ProxyRequestHandler, "parse_request", drop_condition)

    done = export_again(object_store, archive, url, allow_only_writes)

    assert (done.returncode, "could overwrite an earlier backup" in done.stderr) == (2, True), done.stderr


def test_a_key_that_may_read_needs_no_condition(object_store, archive):
    url, refusals = f"{object_store.url}/{uuid4()}/a.db", ["501 NotImplemented"]

    def refuse_once(request):
        return refusals.pop() if refusals and request.startswith("POST") and "uploadId" in request else None

    with FaultyHttpProxy(object_store.endpoint, refuse_once) as proxy:
        done = call_main("export", archive, url, AWS_ENDPOINT_URL=proxy.url, AWS_MAX_ATTEMPTS="1")

    assert (done.returncode, refusals, dcos_etcd.verify(url).ok) == (0, [], True)
