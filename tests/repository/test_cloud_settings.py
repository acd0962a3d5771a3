"""Tests that the settings of the clouds' tools select the same identity and the same server as in these tools.

For S3, botocore runs with the same settings. Every server is a local stand-in.
"""

from __future__ import annotations

import json
import os
import re
import shlex

import botocore.exceptions
import botocore.session
import pytest

from support.command_line import call_main, run
from support.stores.cloud_machine import CONFIG, CREDENTIALS, KEY, KEYS, ROLE, ROLE_XML, SECRET, TOKEN_JSON, keys
from support.stores.http_server import raw_answer

pytestmark = pytest.mark.slow

STS_ANSWER = "<Response>{}</Response>".format(
    "".join(
        f"<{action}Result><Credentials>{ROLE_XML}<SessionToken>t</SessionToken></Credentials></{action}Result>"
        for action in ("AssumeRole", "AssumeRoleWithWebIdentity")
    )
)
PROCESS_ANSWER = shlex.quote(json.dumps({**ROLE, "Version": 1, "Token": "other", "SessionToken": "t"}))
WEB_IDENTITY = "web_identity_token_file = $HOME/token\n"


def ask_botocore():
    with pytest.raises(botocore.exceptions.ClientError, match="404"):
        botocore.session.Session().create_client("s3").get_object(Bucket="bucket", Key="x")


def last_identity(machine):
    """Returns the key id, the region and the token of the last request, and the role that was assumed for it."""
    headers = machine.store.headers[-1]
    key_id, _, region = re.search("Credential=(.*?),", headers["Authorization"])[1].split("/")[:3]
    role = machine.form(-1)["RoleArn"] if machine.service.requests else None
    machine.service.requests.clear()
    return key_id, region, headers["x-amz-security-token"], role


@pytest.mark.parametrize(
    ("settings", "identity"),
    [
        ({CREDENTIALS: f"[DEFAULT]\n{keys('all')}[default]"}, "all"),
        ({CREDENTIALS: f"[DEFAULT]\n{keys('all')}[default]\n{keys('own')}"}, "own"),
        ({CONFIG: f"[profile b]\n[DEFAULT]\nregion = eu-west-3\n{keys('all')}", "AWS_PROFILE": "b"}, "all"),
        ({CREDENTIALS: f"[default]\n{keys('a')}region = eu-west-3".replace("\n", "\r")}, "a"),
        ({"other": f"[default]\n{keys('a')}", "AWS_SHARED_CREDENTIALS_FILE": "${HOME}/other"}, "a"),
        ({"other": f"[default]\n{keys('a')}", "AWS_CONFIG_FILE": "$DIR/other", "DIR": "$HOME"}, "a"),
        ({"other": f"[Credentials]\n{keys('a')}", "BOTO_CONFIG": "${HOME}/other"}, "a"),
        ({CONFIG: f"[default]\n{keys('a')}[profile default]\n{keys('b')}"}, "b"),
        ({CONFIG: f"[profile default]\n{keys('a')}[default]\n{keys('b')}"}, "b"),
        ({CONFIG: f"[default]\nrole_arn = arn:aws:iam::1:role/a\n[profile default]\n{keys('b')}"}, "b"),
        ({CONFIG: f"[profile #1]\n{keys('a')}", "AWS_PROFILE": "#1"}, "a"),
        ({CONFIG: f"[default]\ncredential_process = sh -c 'echo \"$1\"' #name {PROCESS_ANSWER}"}, "role"),
        ({CONFIG: f"[default]\n{WEB_IDENTITY}", "AWS_ROLE_ARN": "arn:aws:iam::1:role/env"}, "role/env"),
        (
            {
                CONFIG: f"[default]\n{WEB_IDENTITY}role_arn = arn:aws:iam::1:role/file",
                "AWS_ROLE_ARN": "arn:aws:iam::1:role/env",
            },
            "role/env",
        ),
        ({CONFIG: f"[default]\n{WEB_IDENTITY}role_arn = arn:aws:iam::1:role/a\nmfa_serial = 1"}, "role/a"),
    ],
)
def test_has_the_identity_of_botocore(machine, settings, identity):
    machine.service.answer = STS_ANSWER
    machine.set(token="token", AWS_EC2_METADATA_DISABLED="true", **settings)
    ask_botocore()
    expected = key_id, _, _, role = last_identity(machine)

    machine.authorize("s3")

    assert last_identity(machine) == expected
    assert (role or key_id).removeprefix("arn:aws:iam::1:") == identity


def test_aws_profile_comes_first_as_in_the_aws_cli_and_unlike_botocore(machine):
    profiles = {CREDENTIALS: f"[a]\n{keys('a')}[b]\n{keys('b')}"}

    assert machine.key_id(AWS_PROFILE="a", AWS_DEFAULT_PROFILE="b", **profiles) == "a"


def test_keeps_the_keys_of_an_earlier_section_instead_of_those_of_the_machine(machine):
    assert machine.key_id(**{CONFIG: f"[default]\n{keys('a')}[profile default]\nregion = r"}) == "a"


def test_the_variable_for_dual_stack_refuses_no_value(machine):
    assert machine.key_id(AWS_USE_DUALSTACK_ENDPOINT="disabled", **KEYS) == "env"


@pytest.mark.parametrize("comment", ["  # note", "\t; note"])
def test_does_not_sign_with_a_comment(machine, comment):
    header = machine.authorize("s3", **{CONFIG: f"[default]\nregion = eu-central-1{comment}\n{keys('a' + comment)}"})

    assert re.search(r"Credential=a/\d+/eu-central-1/s3/", header)


@pytest.mark.parametrize(("value", "path"), [("true", "/own/"), ("1", "/configured/")])
def test_ignores_configured_addresses_on_request(machine, monkeypatch, value, path):
    monkeypatch.delenv("AWS_ENDPOINT_URL")
    addresses = {"AWS_ENDPOINT": "$STORE/own", "AWS_ENDPOINT_URL_S3": "$STORE/configured"}

    machine.authorize("s3", AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=value, **addresses, **KEYS)

    assert machine.store.requests[0][1].startswith(path)


@pytest.mark.parametrize(
    ("variables", "is_direct"),
    [
        ({"NO_PROXY": "*"}, True),
        ({"NO_PROXY": "a.invalid, 127.0.0.1:PORT"}, True),
        ({"NO_PROXY": "127.0.0.1:1,127.0.0.2:PORT,[::1]:PORT,::1"}, False),
        ({"NO_PROXY": "a.invalid", "no_proxy": "127.0.0.1"}, True),
        ({"NO_PROXY": "127.0.0.1", "no_proxy": "a.invalid"}, False),
        ({"http_proxy": ""}, True),
        ({"HTTP_PROXY": "", "HTTPS_PROXY": "PROXY"}, True),
    ],
)
def test_takes_the_route_of_botocore(machine, monkeypatch, variables, is_direct):
    machine.service.raw = raw_answer(404)
    machine.set(**KEYS)
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    for name, value in {"HTTP_PROXY": "PROXY", **variables}.items():
        port = str(machine.store.server_port)
        monkeypatch.setenv(name, value.replace("PORT", port).replace("PROXY", machine.service.url))

    ask_botocore()
    assert "no such object" in machine.error("s3")

    assert (len(machine.store.requests), len(machine.service.requests)) == ((2, 0) if is_direct else (0, 2))


def test_goes_directly_to_a_network_in_no_proxy(machine, monkeypatch):
    monkeypatch.setenv("http_proxy", machine.service.url)
    monkeypatch.setenv("no_proxy", "127.0.0.0/8")

    assert machine.key_id(**KEYS) == "env"


@pytest.mark.parametrize(
    "settings",
    [
        {".azure/config": "[storage]\nauth_mode = login"},
        {".azure/config": f"[storage]\nauth_mode = login\nkey = {KEY}"},
        {".azure/config": "[storage]\nauth_mode = login", "AZURE_STORAGE_KEY": KEY},
        {"AZURE_STORAGE_AUTH_MODE": "login", "AZURE_STORAGE_KEY": KEY},
        {"AZURE_STORAGE_AUTH_MODE": "login", "AZURE_STORAGE_SAS_TOKEN": "sig=x"},
        {"AZURE_STORAGE_AUTH_MODE": "login", "AZURE_STORAGE_CONNECTION_STRING": f"AccountName=a;AccountKey={KEY}"},
    ],
)
def test_uses_the_login_of_az(machine, settings):
    answer = {"accessToken": "user", "expiresOn": "2100-01-01 00:00:00.000000", "tokenType": "Bearer"}
    machine.set(az=f"#!/bin/sh\necho '{json.dumps(answer)}'", PATH=f"$HOME:{os.environ['PATH']}")
    (machine.home / "az").chmod(0o700)

    assert machine.authorize("az", AZURE_STORAGE_ACCOUNT="a", **settings) == "Bearer user"

    assert not machine.service.requests


GCLOUD = ".config/gcloud/configurations/config_default"


def test_uses_the_machine_only_if_it_is_the_active_account_of_gcloud(machine):
    machine.service.answer = TOKEN_JSON
    machine.service.first_answers = [raw_answer(200, "machine@example.com")] * 2

    error = machine.error("gs", **{GCLOUD: "[core]\naccount = user@example.com"})

    assert re.search("names the account user@example.com.* 'gcloud auth login'", error)
    assert not machine.store.requests
    assert machine.authorize("gs", CLOUDSDK_CORE_ACCOUNT="machine@example.com") == f"Bearer {SECRET}-fetched"


def test_follows_the_configuration_of_gcloud_to_another_server(machine):
    config = "[auth]\ndisable_credentials = True\n[api_endpoint_overrides]\nstorage = $STORE/storage/v1/"

    assert machine.authorize("gs", GOOGLE_BASE_URL="", **{GCLOUD: config}) is None

    assert not machine.service.requests


# Each of these is an error that comes after the choice of the server, and before the first request.
STOP_S3 = {"AWS_ENDPOINT_URL": "", "AWS_ACCESS_KEY_ID": "a"}
STOP_AZURE = {"AZURE_STORAGE_ENDPOINT": "", "AZURE_STORAGE_ACCOUNT": "a", "AZURE_STORAGE_KEY": "!"}
STOP_GOOGLE = {"GOOGLE_BASE_URL": "", "CLOUDSDK_AUTH_ACCESS_TOKEN": "a\nb"}
AZ_PROFILE = {"subscriptions": [{"isDefault": True, "user": {"name": "a@example.com"}}]}


@pytest.mark.parametrize(
    ("scheme", "settings", "message"),
    [
        ("s3", {**STOP_S3, "AWS_USE_FIPS_ENDPOINT": "true"}, "FIPS.*=https://bucket.s3-fips.us-east-1.amazonaws.com$"),
        (
            "s3",
            {**STOP_S3, CONFIG: "[default]\nregion = cn-north-1\nuse_dualstack_endpoint = true"},
            "use_dualstack_endpoint .*=https://bucket.s3.dualstack.cn-north-1.amazonaws.com.cn$",
        ),
        (
            "s3",
            {**STOP_S3, CONFIG: "[default]\ns3 =\n use_accelerate_endpoint = true"},
            "=https://bucket.s3-accelerate.amazonaws.com$",
        ),
        (
            "s3",
            {**STOP_S3, CONFIG: "[default]\nendpoint_url = http://localhost:9\ns3 =\n addressing_style = virtual"},
            "addressing_style .* not supported.*=http://bucket.localhost:9$",
        ),
        ("s3", {"AWS_SHARED_CREDENTIALS_FILE": "$HOME/absent"}, "AWS_SHARED_CREDENTIALS_FILE names .*absent"),
        ("s3", {CREDENTIALS: f"[DEFAULT]\n{keys('a')}"}, r"in \[DEFAULT\] .* write \[default\]"),
        ("s3", {"AWS_ROLE_ARN": "a"}, "AWS_ROLE_ARN has no effect"),
        ("s3", {**KEYS, "AWS_PROFILE": "a", "AWS_DEFAULT_PROFILE": "b"}, "AWS_DEFAULT_PROFILE is not used"),
        ("az", {**STOP_AZURE, ".azure/config": "[cloud]\nname = AzureChinaCloud"}, r"\[cloud\].* not supported"),
        ("az", {"AZURE_STORAGE_ACCOUNT": "a", ".azure/azureProfile.json": AZ_PROFILE}, "a@example.com is not used"),
        ("gs", {**STOP_GOOGLE, GCLOUD: "[core]\nuniverse_domain = example"}, "GOOGLE_BASE_URL=https://storage.example"),
        ("gs", {**STOP_GOOGLE, GCLOUD: "[proxy]\naddress = a", "HTTPS_PROXY": ""}, r"\[proxy\].* set HTTPS_PROXY"),
    ],
)
def test_names_a_setting_that_is_not_followed(machine, monkeypatch, scheme, settings, message):
    monkeypatch.delenv("https_proxy", raising=False)
    machine.set(**settings)

    warning, _error = call_main("status", f"{scheme}://bucket/x").stderr.splitlines()

    assert re.search(f"^dcos-etcdctl: warning: .*{message}", warning)


@pytest.mark.parametrize("flags", [[], ["--verbose"], ["--quiet"]])
def test_prints_the_warning_once(machine, flags):
    machine.set(AWS_PROFILE="a", AWS_DEFAULT_PROFILE="b", **KEYS)

    assert run("status", "s3://bucket/x", *flags).stderr.count("AWS_DEFAULT_PROFILE is not used") == 1
