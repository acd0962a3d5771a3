"""Tests that the credentials of each store's own tools are used, or refused by name.

Local servers stand in for the stores and for the services that give out credentials, and record what they get.
"""

from __future__ import annotations

import base64
import json
import re
import shlex
import ssl
import sys
import textwrap

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

import dcos_etcd
from connect.certificates import issue
from dcos_etcd.testing import Cluster
from support.command_line import call_main
from support.etcd.flags import QUICK_START
from support.etcd.gateway import connect
from support.faults.faulty_servers import FaultyHttpProxy
from support.stores.cloud_machine import (
    CONFIG,
    CREDENTIALS,
    KEY,
    KEYS,
    ROLE,
    ROLE_JSON,
    ROLE_XML,
    SECRET,
    TOKEN_JSON,
    keys,
)
from support.stores.http_server import FixedAnswerServer, raw_answer
from support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("settings", "key_id"),
    [
        ({CREDENTIALS: f"[default]\n{keys('file')}"}, "file"),
        ({CREDENTIALS: f"[default]\n{keys('file')}", **KEYS}, "env"),
        ({CREDENTIALS: f"[default]\n{keys('file')}", **dict.fromkeys(KEYS, "")}, "file"),
        ({CREDENTIALS: f"[default]\n{keys('file')}", CONFIG: f"[default]\n{keys('config')}"}, "file"),
        ({CREDENTIALS: f"[default]\n{keys('file')}[B]\n{keys('b')}", "AWS_PROFILE": "B\n"}, "b"),
        ({CONFIG: f"[profile 'a b']\n{keys('b')}", "AWS_DEFAULT_PROFILE": "a b"}, "b"),
        (
            {
                "other": "\ufeff[default]\r\n  AWS_ACCESS_KEY_ID=b\r\n  aws_secret_access_key: x\r\n",
                "AWS_SHARED_CREDENTIALS_FILE": "~/other",
            },
            "b",
        ),
        ({"other": f"[default]\n{keys('b')}", "AWS_CONFIG_FILE": "$HOME/other"}, "b"),
        ({".boto": f"[Credentials]\n{keys('boto')}"}, "boto"),
        ({CONFIG: "[broken", **KEYS}, "env"),
        ({"AWS_PROFILE": "absent", **KEYS}, "env"),
        ({CONFIG: "[default]\nsso_account_id = 1", **KEYS}, "env"),
    ],
)
def test_finds_keys_as_aws_does(machine, settings, key_id):
    assert machine.key_id(**settings) == key_id
    assert not machine.service.requests


@pytest.mark.parametrize(
    "address",
    [
        "endpoint_url = $STORE",
        "services = local\n[services local]\ns3 =\n  endpoint_url = $STORE",
        "s3 =\n  endpoint_url = $STORE",
    ],
)
def test_takes_the_region_the_address_and_the_token_from_a_profile(machine, caplog, address):
    files = {
        CREDENTIALS: f"[b]\n{keys('b')}aws_session_token = t",
        CONFIG: f"[profile b]\nregion = eu-west-3\n{address}",
    }

    assert "/eu-west-3/s3/" in machine.authorize("s3", AWS_PROFILE="b", AWS_ENDPOINT_URL="", **files)

    assert machine.store.headers[-1]["x-amz-security-token"] == "t"
    assert f"come from the profile 'b' in {machine.home / CREDENTIALS}" in caplog.text
    assert "/us-west-2/s3/" in machine.authorize("s3", AWS_DEFAULT_REGION="us-west-2")


def test_a_recorder_reads_renewed_keys_from_the_file(machine, object_store_server):
    repository = dcos_etcd.Repository("s3://backups/renewed")
    with (
        Cluster(1, extra_args=QUICK_START) as cluster,
        FaultyHttpProxy(object_store_server.endpoint, lambda _: None) as proxy,
    ):
        machine.set(AWS_ENDPOINT_URL=proxy.url, **{CREDENTIALS: f"[default]\n{keys('old')}"})
        with repository.record_in_background(max_delay=0.01, **cluster.access):
            for content, key_id in (("aws_access_key_id = half", "old"), (keys("new"), "new")):
                machine.set(**{CREDENTIALS: f"[default]\n{content}"})
                proxy.authorizations.clear()
                connect(cluster).put(b"key", b"value")
                wait_until(lambda key_id=key_id: f"Credential={key_id}/" in str(proxy.authorizations))


def test_runs_a_credential_process(machine):
    def config(code):
        return {CONFIG: f"[default]\ncredential_process = {shlex.join([sys.executable, '-c', code])}"}

    assert machine.key_id(**config(f"print({json.dumps({**ROLE, 'Version': 1})!r})")) == "role"
    assert re.search("credential_process in .* log in first", machine.error("s3", **config("exit('log in first')")))
    assert "not JSON" in machine.error("s3", **config(f"print({SECRET!r})"))


def test_assumes_a_role(machine):
    machine.service.answer = ROLE_XML
    config = "[default]\nrole_arn = arn:role\nsource_profile = default\nexternal_id = x+y"

    assert machine.key_id(**{CREDENTIALS: f"[default]\n{keys('source')}", CONFIG: config}) == "role"

    assert {"Action": "AssumeRole", "RoleArn": "arn:role", "ExternalId": "x+y"}.items() <= machine.form().items()
    [headers] = machine.service.headers
    assert re.search("Credential=source/.*/sts/", headers["Authorization"])


@pytest.mark.parametrize(
    "settings",
    [
        {"AWS_WEB_IDENTITY_TOKEN_FILE": "$HOME/token", "AWS_ROLE_ARN": "arn:role"},
        {"AWS_WEB_IDENTITY_TOKEN_FILE": "$HOME/token", "AWS_ROLE_ARN": "arn:role", "AWS_PROFILE": "absent"},
        {CONFIG: "[default]\nweb_identity_token_file = $HOME/token\nrole_arn = arn:role"},
    ],
)
def test_exchanges_a_web_identity(machine, settings):
    machine.service.answer = ROLE_XML

    assert machine.key_id(token=f"{SECRET}\n", **settings) == "role"

    assert {"WebIdentityToken": SECRET, "RoleArn": "arn:role"}.items() <= machine.form().items()
    machine.service.raw = raw_answer(403, "<Error><Message>Not authorized</Message></Error>")
    assert re.search(r"(?i)web_identity_token_file.* 403 Forbidden \(Not authorized\)", machine.error("s3"))


@pytest.mark.parametrize(
    ("settings", "header"),
    [
        ({}, None),
        ({"AWS_CONTAINER_AUTHORIZATION_TOKEN": "a\n"}, "a"),
        ({"AWS_CONTAINER_AUTHORIZATION_TOKEN": "a", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": "~/t", "t": "b\n"}, "b"),
    ],
)
def test_gets_the_keys_of_a_container(machine, settings, header):
    machine.service.answer = ROLE_JSON

    assert machine.key_id(AWS_CONTAINER_CREDENTIALS_FULL_URI=f"$SERVICE/{SECRET}", **settings) == "role"

    assert [headers["Authorization"] for headers in machine.service.headers] == [header]


@pytest.mark.parametrize(
    ("first_answers", "token"),
    [([raw_answer(503), b"", raw_answer(200, "token")], "token"), ([raw_answer(403)], None)],
    ids=["retries", "version 1"],
)
def test_gets_the_role_of_an_instance(machine, first_answers, token):
    machine.service.first_answers = [*first_answers, raw_answer(200, "name\n"), raw_answer(200, ROLE_JSON)]

    assert machine.key_id() == "role"

    assert machine.service.requests[-1][1] == "/latest/meta-data/iam/security-credentials/name"
    assert machine.service.headers[-1]["x-aws-ec2-metadata-token"] == token


@pytest.mark.parametrize(("scheme", "statuses"), [("gs", [500, 429]), ("az", [404, 410])])
def test_asks_a_metadata_service_again(machine, scheme, statuses):
    machine.service.answer, machine.service.first_answers = TOKEN_JSON, list(map(raw_answer, statuses))

    assert machine.authorize(scheme, AZURE_STORAGE_ACCOUNT="a") == f"Bearer {SECRET}-fetched"


@pytest.mark.parametrize("scheme", ["s3", "gs", "az"])
def test_gives_up_soon_on_a_machine_without_a_metadata_service(machine, scheme):
    machine.service.raw = b""

    assert "no credentials were found; set " in machine.error(scheme, AZURE_STORAGE_ACCOUNT="a")

    assert len(machine.service.requests) == 3


def azure(**variables):
    return {f"AZURE_STORAGE_{name}": value for name, value in variables.items()}


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        (azure(ACCOUNT="a", KEY=f"{KEY}\r"), "SharedKey a:"),
        (azure(ACCOUNT="a", SAS_TOKEN="'?sv=1&sig=x%2By'"), "sig=x%2By"),
        (azure(ACCOUNT="a", SAS_TOKEN="$STORE/bucket?sv=1&sig=x"), "/x.db?sv=1&sig=x"),
        (
            azure(ACCOUNT="b", ENDPOINT="", CONNECTION_STRING=f"AccountName=a;AccountKey={KEY};BlobEndpoint=$STORE/a;"),
            "SharedKey a:",
        ),
        (
            azure(ENDPOINT="", CONNECTION_STRING="BlobEndpoint=$STORE/a/;SharedAccessSignature=sv=1&sig=x"),
            "/a/bucket/x.db?",
        ),
        (azure(ACCOUNT_NAME="b", ACCOUNT_KEY=KEY, CONNECTION_STRING=f"AccountName=a;AccountKey={KEY}"), "SharedKey b:"),
        (
            azure(CONNECTION_STRING="UseDevelopmentStorage=true") | {"AZURITE_BLOB_STORAGE_URL": "$STORE"},
            "SharedKey devstoreaccount1:",
        ),
        ({".azure/config": f"[storage]\naccount = a\nkey = {KEY}"}, "SharedKey a:"),
        ({".azure/config": f"[DEFAULT]\nkey = {KEY}\n[storage]\naccount = a"}, "SharedKey a:"),
        (azure(ENDPOINT="", ACCOUNT_URL="$STORE/a/", KEY=KEY), "SharedKey a:"),
        (azure(ACCOUNT="a", KEY=KEY, AUTH_MODE="key") | {".azure/config": "[storage]\nauth_mode = login"}, "SharedKey"),
        (azure(ACCOUNT_NAME="b", ACCOUNT_KEY=KEY, AUTH_MODE="login"), "SharedKey b:"),
    ],
)
def test_finds_an_account_as_az_does(machine, settings, expected):
    header = machine.authorize("az", **settings)

    assert expected in f"{header} {machine.store.requests[-1][1]}"
    assert not machine.service.requests


APP = {"AZURE_STORAGE_ACCOUNT": "a", "AZURE_CLIENT_ID": "app", "AZURE_TENANT_ID": "tenant\n"}


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({"AZURE_CLIENT_SECRET": SECRET}, "client_secret"),
        ({"AZCOPY_SPA_CLIENT_SECRET": SECRET}, "client_secret"),
        ({"AZURE_FEDERATED_TOKEN_FILE": "$HOME/token", "token": SECRET}, "client_assertion"),
    ],
)
def test_logs_in_as_an_application_of_azure(machine, settings, field):
    machine.service.answer = TOKEN_JSON

    assert machine.authorize("az", **APP, **settings) == f"Bearer {SECRET}-fetched"

    assert (machine.service.requests[0][1], machine.form()[field]) == ("/tenant/oauth2/v2.0/token", SECRET)


ADC = "GOOGLE_APPLICATION_CREDENTIALS"
USER = {
    "type": "authorized_user",
    "client_id": "i",
    "client_secret": "s",
    "refresh_token": SECRET,
    "token_uri": "$SERVICE",
}
EXTERNAL = {"type": "external_account", "audience": "pool", "subject_token_type": "jwt", "token_url": "$SERVICE"}
JSON_FORMAT = {"type": "json", "subject_token_field_name": "id"}


@pytest.mark.parametrize(
    ("settings", "field"),
    [
        ({ADC: "$HOME/key", "key": "\ufeff" + json.dumps(USER)}, "refresh_token"),
        ({".config/gcloud/application_default_credentials.json": USER}, "refresh_token"),
        (
            {
                "BOTO_CONFIG": "",
                "BOTO_PATH": "~/a:~/b:~/c",
                "a": "[Credentials]\ngs_service_key_file = absent",
                "b": "[Credentials]\ngs_external_account_authorized_user_file = $HOME/key",
                "c": "[Boto]",
                "key": USER,
            },
            "refresh_token",
        ),
        (
            {
                "CLOUDSDK_CONFIG": "$HOME",
                "active_config": "work",
                "configurations/config_work": "[core]\naccount = a@example.com",
                "legacy_credentials/a@example.com/adc.json": USER,
            },
            "refresh_token",
        ),
        (
            {ADC: "~/key", "key": EXTERNAL | {"credential_source": {"file": "$HOME/t"}}, "t": f"{SECRET}\n"},
            "subject_token",
        ),
        (
            {
                ADC: "~/key",
                "key": EXTERNAL | {"credential_source": {"file": "$HOME/t", "format": JSON_FORMAT}},
                "t": {"id": SECRET},
            },
            "subject_token",
        ),
    ],
)
def test_exchanges_a_key_of_google(machine, settings, field):
    machine.service.answer = TOKEN_JSON

    assert machine.authorize("gs", **settings) == f"Bearer {SECRET}-fetched"

    assert (len(machine.service.requests), machine.form()[field]) == (1, SECRET)


@pytest.mark.parametrize(
    "key",
    [
        {"type": "impersonated_service_account", "source_credentials": USER},
        EXTERNAL | {"credential_source": {"url": "$SERVICE", "headers": {"Metadata": "True"}}},
    ],
)
def test_impersonates_a_service_account(machine, key):
    last = {"accessToken": "other", "expireTime": "2100-01-01T00:00:00Z"}
    machine.service.answer = json.dumps(json.loads(TOKEN_JSON) | last)

    header = machine.authorize("gs", key=key | {"service_account_impersonation_url": "$SERVICE/as"}, **{ADC: "~/key"})

    assert header == "Bearer other"
    assert machine.service.headers[-1]["Authorization"] == f"Bearer {SECRET}-fetched"


@pytest.mark.parametrize(
    ("client", "header"),
    [({}, None), ({"client_id": "i"}, "Basic aTo="), ({"client_id": "i", "client_secret": "s"}, "Basic aTpz")],
)
def test_sends_the_client_of_an_external_account(machine, client, header):
    machine.service.answer = TOKEN_JSON
    key = EXTERNAL | client | {"credential_source": {"file": "$HOME/t"}, "workforce_pool_user_project": "p"}

    machine.authorize("gs", key=key, t="token", **{ADC: "~/key"})

    assert machine.service.headers[0]["Authorization"] == header
    assert ("options" in machine.form()) == (not client)


def test_signs_with_the_key_of_a_service_account(machine, monkeypatch):
    pem = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    key = {"type": "service_account", "private_key": pem.decode(), "private_key_id": "1", "client_email": "a@b"}
    machine.set(key=key)
    for name, value in (
        (ADC, "~/key"),
        ("GOOGLE_SERVICE_ACCOUNT", "~/key"),
        ("GOOGLE_SERVICE_ACCOUNT_KEY", json.dumps(key, indent=1)),
    ):
        claims = machine.authorize("gs", **{name: value}).split(".")[1]
        assert json.loads(base64.urlsafe_b64decode(claims + "=="))["iss"] == "a@b"
        monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("settings", "header"),
    [
        ({"CLOUDSDK_AUTH_ACCESS_TOKEN": "a\n"}, "Bearer a"),
        ({"CLOUDSDK_AUTH_ACCESS_TOKEN": "a", "GOOGLE_BEARER_TOKEN": "b"}, "Bearer b"),
        ({"CLOUDSDK_AUTH_ACCESS_TOKEN_FILE": "~/token", "token": "a\n"}, "Bearer a"),
        ({"GOOGLE_BASE_URL": "", "STORAGE_EMULATOR_HOST": "$STORE"}, None),
    ],
)
def test_takes_a_token_of_google(machine, settings, header):
    assert machine.authorize("gs", **settings) == header
    assert not machine.service.requests


@pytest.mark.parametrize(
    ("scheme", "settings", "message"),
    [
        ("s3", {"AWS_ACCESS_KEY_ID": "a"}, "AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is missing"),
        ("s3", {"AWS_SECRET_ACCESS_KEY": SECRET}, "but AWS_ACCESS_KEY_ID is missing"),
        ("s3", {CREDENTIALS: "[default]\naws_access_key_id = a"}, "but aws_secret_access_key is missing"),
        ("s3", {CREDENTIALS: keys("a")}, "credentials is not a valid INI file"),
        ("s3", {CREDENTIALS: "[a]\n[b]", "AWS_PROFILE": "c"}, "AWS_PROFILE names the profile 'c'.* they have a, b"),
        (
            "s3",
            {CONFIG: "[default]\nsso_session = a\nsso_account_id = 1"},
            "SSO .* not supported; .*export-credentials",
        ),
        ("s3", {CONFIG: "[default]\nrole_arn = a\nmfa_serial = 1"}, "mfa_serial .* not supported"),
        ("s3", {CONFIG: "[default]\nrole_arn = a\nsource_profile = default"}, "loop"),
        ("s3", {"AWS_WEB_IDENTITY_TOKEN_FILE": "token"}, "but AWS_ROLE_ARN is missing"),
        ("s3", {"AWS_WEB_IDENTITY_TOKEN_FILE": "~/absent", "AWS_ROLE_ARN": "a"}, "absent, which can't be read"),
        ("s3", {"AWS_EC2_METADATA_DISABLED": "True"}, "no credentials were found.*AWS_EC2_METADATA_DISABLED"),
        ("s3", {**KEYS, "AWS_SSE_KMS_KEY_ID": "a", "AWS_SERVER_SIDE_ENCRYPTION": "AES256"}, "AWS_SSE_KMS_KEY_ID needs"),
        ("s3", {**KEYS, "AWS_CHECKSUM_ALGORITHM": "md4"}, "error: AWS_CHECKSUM_ALGORITHM can't be used"),
        ("s3", {**KEYS, "AWS_ENDPOINT_URL_S3": "127.0.0.1:9"}, "AWS_ENDPOINT_URL_S3 is not a URL"),
        ("s3", {**KEYS, "AWS_CA_BUNDLE": "~/absent"}, "absent: .*AWS_CA_BUNDLE"),
        ("s3", {CONFIG: "[default]\nweb_identity_token_file = token"}, "but role_arn is missing"),
        ("s3", {"AWS_CONFIG_FILE": "~backup/config"}, "AWS_CONFIG_FILE begins with ~USER"),
        ("az", azure(ACCOUNT="a", AUTH_MODE="key"), "AUTH_MODE is set, but AZURE_STORAGE_KEY is missing"),
        ("az", {**APP, ".azure/config": "[storage]\nauth_mode = logon"}, "auth_mode .* must be key or login"),
        ("az", {**APP, ".azure/config": f"[storage\nkey = {KEY}"}, "config is not a valid INI file"),
        ("az", {}, "set AZURE_STORAGE_ACCOUNT"),
        ("az", azure(ACCOUNT="a", KEY=f"{SECRET}!"), "AZURE_STORAGE_KEY is not the key"),
        ("az", azure(ACCOUNT="a", SAS_TOKEN=SECRET), "AZURE_STORAGE_SAS_TOKEN is not a SAS token"),
        ("az", azure(CONNECTION_STRING=SECRET), "AZURE_STORAGE_CONNECTION_STRING has no AccountName"),
        ("az", {**APP, "AZURE_CLIENT_CERTIFICATE_PATH": "a.pem"}, "CERTIFICATE_PATH is not supported; .*az login"),
        ("az", {**APP, "AZURE_CLIENT_SECRET": SECRET, "AZURE_TENANT_ID": ""}, "but AZURE_TENANT_ID is missing"),
        ("az", {**APP, "AZCOPY_AUTO_LOGIN_TYPE": "DEVICE"}, "AZCOPY_AUTO_LOGIN_TYPE is not supported"),
        ("az", {**APP, "IDENTITY_HEADER": f"{SECRET}\n"}, "IDENTITY_HEADER has a line break"),
        ("gs", {ADC: "~/absent"}, f"{ADC} names .*absent"),
        ("gs", {ADC: SECRET * 100}, f"{ADC} is not the path of a file"),
        ("gs", {ADC: "~/key", "key": SECRET}, "P12 keys are not supported"),
        ("gs", {ADC: "~/key", "key": {"type": "gdch_service_account"}}, "'gdch_service_account' .* not supported"),
        ("gs", {ADC: "~/key", "key": EXTERNAL | {"credential_source": {"environment_id": "aws1"}}}, "not supported"),
        ("gs", {"GOOGLE_SERVICE_ACCOUNT_KEY": SECRET}, "GOOGLE_SERVICE_ACCOUNT_KEY must be"),
        ("gs", {"CLOUDSDK_AUTH_IMPERSONATE_SERVICE_ACCOUNT": "a"}, "IMPERSONATE_SERVICE_ACCOUNT is not supported"),
        ("gs", {"CLOUDSDK_STORAGE_GS_XML_ACCESS_KEY_ID": "a"}, "ACCESS_KEY_ID is not supported; .*s3://"),
        ("gs", {".boto": "[Credentials]\ngs_access_key_id = a"}, "gs_access_key_id .* not supported; .*s3://"),
    ],
)
def test_names_what_can_not_be_used(machine, scheme, settings, message):
    assert re.search(message, machine.error(scheme, **settings))
    assert not machine.store.requests + machine.service.requests


WORKING = {
    "s3": {
        **KEYS,
        "AWS_SESSION_TOKEN": SECRET,
        "AWS_REGION": "r",
        "AWS_ENDPOINT_URL_S3": "$STORE",
        "AWS_SSE_KMS_KEY_ID": "k",
    },
    "gs": {"GOOGLE_BEARER_TOKEN": SECRET, "GOOGLE_BASE_URL": "$STORE"},
    "az": azure(ACCOUNT="a", KEY=KEY, ENDPOINT="$STORE"),
}


@pytest.mark.parametrize("scheme", WORKING)
def test_cleans_or_names_each_variable(machine, scheme):
    for pattern in ("{}\n", " {}\r", '"{}"', "\ufeff'{}' "):
        machine.authorize(scheme, **{name: pattern.format(value) for name, value in WORKING[scheme].items()})
        assert machine.store.requests[-1] == machine.store.requests[0]
    for name, value in WORKING[scheme].items():
        for inserted in ("\n", "\x7f", "\udcff"):
            assert name in machine.error(scheme, **WORKING[scheme] | {name: f"{value}{inserted}x"})


def test_uses_a_proxy_with_a_line_break(machine):
    machine.service.raw = raw_answer(404)

    assert "no such object" in machine.error("s3", HTTP_PROXY="$SERVICE\r\n", NO_PROXY="none.invalid", **KEYS)

    assert machine.service.requests[0][1].startswith(f"{machine.store.url}/bucket")


@pytest.mark.parametrize(
    ("options", "settings", "message"),
    [
        ({"ca": True}, {"AWS_CA_BUNDLE": "$HOME/ca\n"}, "no such object"),
        ({}, {CONFIG: "[default]\nca_bundle = ~/ca"}, "no such object"),
        ({}, {"REQUESTS_CA_BUNDLE": "~/ca"}, "no such object"),
        ({}, {}, r"not signed by a trusted CA; .*\(AWS_CA_BUNDLE\)"),
        ({"hosts": ("other",)}, {"AWS_CA_BUNDLE": "~/ca"}, "is for another name"),
        ({"days": (-2, -1)}, {"AWS_CA_BUNDLE": "~/ca"}, "is expired"),
    ],
)
def test_trusts_a_self_signed_certificate_in_the_ca_file(machine, options, settings, message):
    issued, context = issue(**options), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (machine.home / "server").write_bytes(issued.pem + issued.key_pem())
    context.load_cert_chain(machine.home / "server")
    machine.set(ca="\ufeff" + textwrap.indent(issued.pem.decode(), "  "), SSL_CERT_FILE="$HOME/absent", SSL_CERT_DIR="")
    store = FixedAnswerServer()
    store.socket, store.raw = context.wrap_socket(store.socket, server_side=True), raw_answer(404)

    with store:
        error = machine.error("s3", AWS_ENDPOINT_URL=store.url.replace("http", "https"), **KEYS, **settings)

    assert re.search(message, error)


@pytest.mark.parametrize(
    ("scheme", "settings"),
    [
        ("s3", {**KEYS, "AWS_SESSION_TOKEN": SECRET}),
        ("az", {"AZURE_STORAGE_ACCOUNT": "account", "AZURE_STORAGE_SAS_TOKEN": f"sv=1&sig={SECRET}"}),
    ],
)
def test_a_redirect_gives_another_server_no_secret(machine, scheme, settings):
    with FixedAnswerServer() as other:
        machine.store.raw, other.raw = raw_answer(307, Location=f"{other.url}/moved"), raw_answer(404)

        machine.authorize(scheme, **settings)

    assert SECRET in f"{machine.store.requests}{machine.store.headers[0]}"
    assert [path for _, path, _ in other.requests] == ["/moved"]
    assert SECRET not in str(other.headers[0])
    assert other.headers[0]["Range"] == machine.store.headers[0]["Range"] is not None


def test_needs_no_certificates_of_the_system(machine):
    assert machine.key_id(empty="", SSL_CERT_FILE="$HOME/empty", SSL_CERT_DIR="$HOME/absent", **KEYS) == "env"


@pytest.mark.parametrize(
    "answer",
    [
        raw_answer(301, x_amz_bucket_region="eu-west-1"),
        raw_answer(400, "<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>"),
    ],
    ids=["301", "400"],
)
def test_follows_a_bucket_to_its_region(machine, answer):
    machine.store.first_answers = [answer]
    assert "/eu-west-1/s3/" in machine.authorize("s3", **KEYS)

    machine.store.raw = answer
    assert "set AWS_REGION to eu-west-1" in machine.error("s3")


@pytest.mark.parametrize(
    ("scheme", "settings", "status", "code", "text", "message"),
    [
        ("s3", {CREDENTIALS: f"[default]\n{keys('a')}"}, 403, "InvalidAccessKeyId", "", "check the profile 'default'"),
        ("s3", KEYS, 403, "AccessDenied", "", "access denied to the user of AWS_ACCESS_KEY_ID"),
        ("az", WORKING["az"], 403, "AuthorizationFailure", "", "access denied to the user of AZURE_STORAGE_KEY"),
        ("az", azure(ACCOUNT="a", SAS_TOKEN="se=2001-01-01&sig=x"), 403, "AuthorizationFailure", "", "expired at 2001"),
        ("s3", WORKING["s3"], 403, "InvalidAccessKeyId", "", "have expired.* AWS_SESSION_TOKEN"),
        ("gs", WORKING["gs"], 401, "AuthenticationRequired", "", "have expired.* GOOGLE_BEARER_TOKEN"),
        (
            "az",
            azure(ACCOUNT="a", SAS_TOKEN=f"sig={SECRET}"),
            403,
            "AuthenticationFailed",
            "time frame",
            "have expired",
        ),
    ],
)
def test_explains_a_rejection(machine, scheme, settings, status, code, text, message):
    machine.store.raw = raw_answer(status, f"<Error><Code>{code}</Code><Message>{text}</Message></Error>")

    assert re.search(message, machine.error(scheme, **settings))
    assert re.search(message, call_main("list", f"{scheme}://bucket/").stderr)
