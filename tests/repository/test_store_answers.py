"""An error has the store's own reason and no secret, and servers that bend the protocol work."""

import re
from urllib.parse import unquote
from uuid import uuid4

import pytest

import dcos_etcd
from dcos_etcd.testing import make_snapshot
from support.command_line import call_main, cluster_flags, run_and_get_error_line
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.cloud_machine import KEYS, SECRET
from support.stores.http_server import FixedAnswerServer, raw_answer
from support.stores.object_stores import BUCKET

TOKEN = f"{SECRET}/of+session=="
S3 = {**KEYS, "AWS_SESSION_TOKEN": TOKEN}
AZURE = {"AZURE_STORAGE_ACCOUNT": "account", "AZURE_STORAGE_SAS_TOKEN": f"sv=1&sig={SECRET}%2Fof%2Bsession%3D%3D"}


def xml(code, message, more=""):
    return f"<?xml version='1.0'?>\n<Error><Code>{code}</Code><Message>{message}</Message>{more}</Error>"


@pytest.mark.parametrize(
    ("status", "code"),
    [
        (403, "AccessDenied"),
        (403, "InvalidAccessKeyId"),
        (403, "SignatureDoesNotMatch"),
        (403, "RequestTimeTooSkewed"),
        (400, "ExpiredToken"),
        (400, "XMinioAdminBucketQuotaExceeded"),
        (404, "NoSuchBucket"),
        (404, "NoSuchKey"),
        (412, "PreconditionFailed"),
    ],
)
def test_each_error_has_the_code_and_the_message(machine, status, code):
    machine.store.raw = raw_answer(status, xml(code, "the cap of &apos;4711&apos;\n  is exceeded"))

    assert f""". The store says "{code}: the cap of '4711' is exceeded" """ in machine.error("s3", **KEYS)


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        (xml("AccessDenied", "cap exceeded"), "unless the store names another cause, check the rights"),
        (
            "<html><head><title>x</title></head><body><style>p {}</style><p>Blocked by <b>rule 7</b></p></body></html>",
            '403 Forbidden, .* a proxy or a firewall may have answered.* "Blocked by rule 7"',
        ),
        (
            xml("AuthenticationFailed", "No.", "<AuthenticationErrorDetail>Request date header too old</Auth...>"),
            "the clocks .* differ.*: No. Request date header too old",
        ),
        (xml("AccessDenied", "No.", "<Details>a@b lacks storage.objects.get</Details>"), "lacks storage.objects.get"),
    ],
    ids=["account", "firewall", "clock", "details"],
)
def test_the_key_is_not_blamed_for_another_cause(machine, body, expected):
    machine.store.raw = raw_answer(403, body)

    error = machine.error("s3", **KEYS)

    assert re.search(expected, error), error
    assert "check AWS_ACCESS_KEY_ID" not in error


@pytest.mark.parametrize("wrap", [str, lambda text: xml("InvalidToken", text)], ids=["text", "xml"])
@pytest.mark.parametrize(("scheme", "settings"), [("s3", S3), ("az", AZURE)], ids=["s3", "az"])
def test_an_answer_that_repeats_the_request_reveals_no_secret(machine, scheme, settings, wrap):
    machine.store.answer_with = lambda path, headers: raw_answer(
        403, wrap(f"{path} {TOKEN} {headers.get('Authorization', '').rpartition(',')[2]}".replace("&", " "))
    )

    error = machine.error(scheme, **settings)

    assert (error.count("***"), re.search("[0-9a-f]{64}", error)) == (2, None), error


@pytest.mark.parametrize("wrap", [str, lambda text: xml("Unknown", text)], ids=["text", "xml"])
def test_a_long_answer_is_cut(machine, wrap):
    machine.store.raw = raw_answer(400, wrap("word " * 10_000))

    assert 400 < len(machine.error("s3", **KEYS)) < 900


PAGE = "<!DOCTYPE html><HTML><body><h1>Please sign in</h1></body></HTML>"


@pytest.mark.parametrize("page", [PAGE, "<h1>Please sign in</h1>", "Please sign in"])
def test_a_web_page_is_no_empty_listing(machine, page):
    machine.store.raw = raw_answer(200, page)
    machine.set(**KEYS)

    done = call_main("list", "s3://bucket/etcd/")

    assert (done.returncode, done.stdout) == (1, "")
    assert 'a proxy or a firewall, and says "Please sign in"' in done.stderr


@pytest.mark.parametrize(
    ("body", "advice"),
    [
        (xml("NoSuchKey", "No."), "check AWS_ENDPOINT_URL, and remove the bucket bucket from it"),
        (PAGE, "a proxy or a firewall may have answered; check these, and AWS_ENDPOINT_URL"),
    ],
    ids=["bucket in the endpoint", "proxy"],
)
def test_a_listing_that_is_not_found_blames_the_endpoint(machine, body, advice):
    machine.store.raw = raw_answer(404, body)
    machine.set(**KEYS)

    with pytest.raises(OSError, match=advice) as raised:
        dcos_etcd.Repository("s3://bucket/etcd/").list()

    assert not isinstance(raised.value, FileNotFoundError)


@pytest.mark.parametrize("is_write", [False, True], ids=["read", "write"])
def test_a_redirect_that_fails_names_the_new_address(machine, archive, is_write):
    machine.set(**KEYS)
    command = ["export", archive, "--no-encryption"] if is_write else ["status"]
    with FixedAnswerServer() as other:
        machine.store.raw = raw_answer(307, Location=f"{other.url}/moved?sig={SECRET}")
        other.raw = raw_answer(403, xml("AccessDenied", "No."))

        done = call_main(*command, "s3://bucket/x.db")

    assert re.search(f"redirected to {other.url}, .* set AWS_ENDPOINT_URL to its new address", done.stderr), done.stderr
    assert (done.returncode, {method for method, _, _ in other.requests}) == (1, set() if is_write else {"GET"})


@pytest.mark.parametrize(
    "body",
    [
        xml("InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required with Object Lock parameters"),
        xml("MissingContentMD5", "Missing required header for this request: Content-Md5."),
    ],
    ids=["InvalidRequest", "MissingContentMD5"],
)
def test_a_missing_checksum_names_its_variable(machine, archive, body):
    machine.store.raw = raw_answer(400, body)
    machine.set(**KEYS)

    with pytest.raises(OSError, match="set AWS_CHECKSUM_ALGORITHM=sha256"):
        dcos_etcd.export(archive, "s3://bucket/x.db", no_encryption=True)


def test_the_region_of_a_store_has_no_control_characters(machine):
    body = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu\x1b[2J\nwest</Region></Error>"
    machine.store.raw = raw_answer(400, body)
    machine.set(**KEYS)

    with pytest.raises(OSError, match=r"set AWS_REGION to eu \[2J west,"):
        dcos_etcd.Repository("s3://bucket/etcd/").list()


def test_each_request_names_the_product(machine):
    machine.authorize("s3", **KEYS)
    machine.service.answer = "OK"
    dcos_etcd.ping(machine.service.url)

    agents = {headers["User-Agent"] for server in (machine.store, machine.service) for headers in server.headers}
    assert agents == {f"dcos-etcd/{dcos_etcd.__version__}"}


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (None, None),
        ("no header", "no proxy drops the header Range"),
        ("other range", "Requested"),
        ("other bytes", "only a part of the requested bytes"),
    ],
)
def test_a_range_with_the_status_200_is_taken_only_if_it_is_the_requested_one(machine, tmp_path, fault, message):
    make_snapshot(file := tmp_path / "x.db", {"/key": "x" * (3 << 20)})
    content = file.read_bytes()

    def serve(_path, headers):
        first, last = re.fullmatch(r"bytes=(\d*)-(\d*)", headers["Range"]).groups()
        span = range(len(content))[slice(int(first), int(last) + 1) if first else slice(-int(last), None)]
        announced = range(len(content)) if fault == "other range" else span
        named = {"Content_Range": f"bytes {announced[0]}-{announced[-1]}/{len(content)}"}
        body = content if fault else content[span.start : span.stop]
        return raw_answer(200, body, ETag='"1"', **{} if fault == "no header" else named)

    machine.store.answer_with = serve
    machine.set(**KEYS)

    done = call_main("verify", "s3://bucket/x.db")

    assert (done.returncode, message is None or message in done.stderr) == (1 if fault else 0, True), done.stderr
    assert "corrupt" not in done.stderr


@pytest.fixture
def ceph_folder(object_store, monkeypatch):
    """The URL of a folder in a store that denies the read of a missing object, and all requests outside the folder."""
    client, folder = object_store.connect(), str(uuid4())

    def deny(request):
        method, path = request.split()
        if method in {"GET", "HEAD"} and "?" not in path:
            key = unquote(path).removeprefix(f"/{BUCKET}/")
            listed = client.list_objects_v2(Bucket=BUCKET, Prefix=key).get("Contents", [])
            return None if key in [found["Key"] for found in listed] else "403 AccessDenied"
        return None if folder in path or path.endswith("?delete") else "403 AccessDenied"

    with FaultyHttpProxy(object_store.endpoint, deny) as proxy:
        monkeypatch.setenv("AWS_ENDPOINT_URL", proxy.url)
        yield f"{object_store.url}/{folder}/"


def test_a_job_works_if_the_read_of_a_missing_object_is_denied(ceph_folder, small_cluster, tmp_path):
    job = ["backup", ceph_folder, "--keep-daily=14", "--max-age=2h", *cluster_flags(small_cluster.access)]

    for command in (job, ["check", ceph_folder], ["copy", ceph_folder, tmp_path / "copy"]):
        done = call_main(*command)
        assert done.returncode == 0, done.stderr

    assert len(dcos_etcd.Repository(ceph_folder).list().snapshots) == 1


def test_a_denied_name_that_is_not_listed_is_free(ceph_folder, small_cluster):
    url = f"{ceph_folder}a.tar.zst"

    with pytest.raises(FileNotFoundError, match="no such object"):
        dcos_etcd.status(url)
    done = call_main("backup", url, "--dry-run", *cluster_flags(small_cluster.access))

    assert (done.returncode, "denied" in done.stdout + done.stderr) == (0, False), done.stderr


@pytest.mark.parametrize("name", ["a.db", "a.db.é", "a"])
def test_a_denied_object_that_is_listed_is_not_missing(object_store, name):
    key = f"{uuid4()}/{name}"
    object_store.connect().put_object(Bucket=BUCKET, Key=key, Body=b"x")

    with FaultyHttpProxy(object_store.endpoint, lambda line: None if "?" in line else "403 AccessDenied") as proxy:
        done = call_main("status", f"{object_store.url}/{key}", AWS_ENDPOINT_URL=proxy.url)

    assert (done.returncode, "access denied" in done.stderr) == (1, True), done.stderr


def test_a_dry_run_finds_the_region_although_the_answer_to_head_has_no_body(object_store, small_cluster):
    def demand_region(_request):
        if "/garage/s3/" in proxy.authorizations[-1]:
            return None
        return "400 <Error><Code>AuthorizationHeaderMalformed</Code><Region>garage</Region></Error>"

    command = ["backup", f"{object_store.url}/{uuid4()}.tar.zst", "--dry-run", "--no-encryption"]
    with FaultyHttpProxy(object_store.endpoint, demand_region) as proxy:
        done = call_main(*command, *cluster_flags(small_cluster.access), AWS_ENDPOINT_URL=proxy.url)

    assert done.returncode == 0, done.stderr


def test_https_to_a_store_without_tls_names_the_other_scheme(object_store):
    variables = object_store.environment | {"AWS_ENDPOINT_URL": object_store.endpoint.replace("http:", "https:")}

    assert "if it has none, use http://" in run_and_get_error_line("list", f"{object_store.url}/etcd/", **variables)
