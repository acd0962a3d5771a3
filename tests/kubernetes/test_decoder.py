"""Decryption, the forms of an encryption configuration, and YAML that other parsers read unchanged."""

import base64
import json

import pytest
import yaml
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.padding import PKCS7

from dcos_etcd import InvalidArgumentError, ObjectDecodeError, _core

KEY = b"/registry/example.com/vaults/shop"
VAULT = {"apiVersion": "example.com/v1", "kind": "Vault", "metadata": {"name": "shop", "resourceVersion": "7"}}
SECRET, OTHER = bytes(range(32)), bytes(range(1, 33))


def encrypt(provider, secret=SECRET, name="key1"):
    plain = json.dumps(VAULT).encode()
    if provider == "aescbc":
        padder, cipher = PKCS7(128).padder(), Cipher(algorithms.AES(secret), modes.CBC(b"i" * 16)).encryptor()
        content = b"i" * 16 + cipher.update(padder.update(plain) + padder.finalize())
    else:
        content = b"n" * 12 + AESGCM(secret).encrypt(b"n" * 12, plain, KEY)
    return f"k8s:enc:{provider}:v1:{name}:".encode() + content


def config(provider, *secrets, name="key1"):
    keys = [{"name": name, "secret": base64.b64encode(secret).decode()} for secret in secrets]
    providers = [{provider: {"keys": keys}}, {"identity": {}}]
    return {"kind": "EncryptionConfiguration", "resources": [{"resources": ["*.*"], "providers": providers}]}


def decoder(directory, content):
    path = directory / "encryption.yaml"
    path.write_bytes(content if isinstance(content, bytes) else yaml.safe_dump(content).encode())
    return _core.KubernetesDecoder(path)


def failure(decoder, value, key=KEY):
    with pytest.raises(ObjectDecodeError) as raised:
        decoder.decode(key, value, 7)
    assert raised.value.key == key
    return raised.value.reason, str(raised.value)


@pytest.mark.parametrize("size", [16, 24, 32])
@pytest.mark.parametrize("provider", ["aescbc", "aesgcm"])
def test_tries_each_key_of_a_name(tmp_path, provider, size):
    keys = decoder(tmp_path, config(provider, OTHER, SECRET[:size], name="a:b"))

    assert keys.decode(KEY, encrypt(provider, SECRET[:size], "a:b"), 7).to_dict() == VAULT


def test_a_wrong_cbc_key_is_named_even_if_the_padding_fits(tmp_path):
    keys = decoder(tmp_path, config("aescbc", SECRET))

    # About one wrong key of 256 gives a valid padding.
    reasons = {failure(keys, encrypt("aescbc", b"%032d" % number))[0] for number in range(2000)}

    assert reasons == {"wrong-key"}


def test_says_what_is_missing_to_decrypt(tmp_path):
    keys = decoder(tmp_path, config("aesgcm", SECRET))
    cases = [
        (_core.KubernetesDecoder(None), encrypt("aesgcm"), "no-key", "`encryption_config`"),
        (keys, encrypt("aesgcm", name="old"), "no-key", 'aesgcm key "old", which is not in'),
        (keys, encrypt("aescbc"), "no-key", 'aescbc key "key1"'),
        (keys, encrypt("aesgcm", OTHER), "wrong-key", "another secret"),
        (keys, b"k8s:enc:kms:v2:vault-plugin:\x0a\x00", "kms", 'KMS provider "vault-plugin"'),
        (keys, b"k8s:enc:rot13:v1:key1:abc", "damaged", 'unknown provider "rot13:v1"'),
        (keys, b"k8s:enc:aesgcm", "damaged", "header"),
        (
            decoder(tmp_path, config("secretbox", SECRET)),
            b"k8s:enc:secretbox:v1:key1:" + bytes(99),
            "wrong-key",
            "key1",
        ),
    ]
    for one, value, reason, text in cases:
        found, message = failure(one, value)
        assert (found, text in message, message.startswith(KEY.decode())) == (reason, True, True), message


def test_gcm_binds_a_value_to_its_key(tmp_path):
    assert failure(decoder(tmp_path, config("aesgcm", SECRET)), encrypt("aesgcm"), KEY + b"2")[0] == "wrong-key"


TEXT = yaml.safe_dump(config("aescbc", SECRET))
ENCODED = base64.b64encode(SECRET).decode()


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode("utf-16"),
        TEXT.replace("\n", "\r\n").encode("utf-8-sig"),
        f"# Schlüssel\n---\n{TEXT}---\n".encode("latin-1"),
        json.dumps(config("aescbc", SECRET), indent="\t").encode(),
        TEXT.replace("EncryptionConfiguration", "EncryptionConfig").encode(),
        TEXT.replace(ENCODED, f"|\n          {ENCODED}").encode(),
    ],
    ids=["UTF-16", "Windows", "Latin-1", "JSON", "old kind", "block"],
)
def test_reads_the_configuration_as_people_save_it(tmp_path, content):
    assert decoder(tmp_path, content).decode(KEY, encrypt("aescbc"), 7).to_dict() == VAULT


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "no EncryptionConfiguration"),
        ("kind: Config\nclusters: []", "no EncryptionConfiguration"),
        (TEXT.replace(ENCODED, f"[{ENCODED}"), "invalid YAML.*line"),
        (TEXT.replace("providers", "provider"), "no list `providers`"),
        (TEXT.replace("aescbc", "aes-cbc"), "none of aescbc"),
        (TEXT.replace("keys", "key"), "aescbc has no list `keys`"),
        (TEXT.replace("name:", "id:"), "has no `name`"),
        (TEXT.replace(ENCODED, f"{ENCODED}!"), '"key1" has no `secret` in base64'),
        (TEXT.replace(ENCODED, ENCODED[:40]), "has 30 bytes"),
    ],
)
def test_names_the_fault_of_a_configuration_without_its_secret(tmp_path, text, cause):
    with pytest.raises(InvalidArgumentError, match=rf"encryption\.yaml: .*{cause}") as raised:
        decoder(tmp_path, text.encode())

    assert ENCODED[:20] not in str(raised.value)


ODD_TEXTS = [
    *("on", "N", "y", "~", "null", "", " ", "=", "<<", "0755", "0x1f", "0b1", "1_000", "1e3", ".5", "+1", ".inf"),
    *("12:30:45", "2026-01-02", "2026-01-02T03:04:05Z", "- a", "a: b", "a #b", "*a", "&a", "!a", "%a", "---", "..."),
    *("a\n", "\na", " a\nb", "a \nb", "a\n\n\n", "a\r\nb", "\ta\n", "a\n---\n", "\x1b[2J", "\x85", "\u2028", "\ufeff"),
    "word " * 400,
]


@pytest.mark.parametrize("in_list", [False, True])
def test_other_parsers_read_every_text_unchanged(in_list):
    value = {"data": {text: text for text in ODD_TEXTS}, "items": [ODD_TEXTS, [], {}, None, 2**63 - 1, 0.5, 1e21]}

    as_yaml, as_json = (_core.format_kubernetes(value, style, in_list=in_list) for style in ("yaml", "json"))

    assert yaml.safe_load(as_yaml) == ([value] if in_list else value)
    assert json.loads(as_json) == value
    assert not set(as_yaml + as_json) & set("\x1b\x85\r")
