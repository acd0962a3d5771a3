"""Members that systemd starts, read from the files of a machine."""

from __future__ import annotations

import json
import os
from dataclasses import replace

import pytest

from dcos_etcd import DiscoveryError, InvalidArgumentError, MemberSetup
from dcos_etcd._base.output.formats import to_json_value
from dcos_etcd.models._convert import build_model
from discovery.trees import DEBIAN_UNIT, UNIT
from support.needs import needs

ETCD = "ExecStart=/usr/bin/etcd"

DOCKER_SCRIPT = """\
#!/bin/bash
/usr/bin/docker run \\
  --restart=on-failure:5 --rm \\
  --env-file=/etc/etcd.env \\
  --net host \\
  -v /etc/ssl/etcd:/etc/ssl/etcd:ro \\
  -v /srv/etcd:/var/lib/etcd:rw \\
  --name=etcd1 \\
  registry.example/etcd:v3.5 \\
  /usr/local/bin/etcd \\
  "$@"
"""


def test_debian_without_settings(tree):
    tree.write("/lib/systemd/system/etcd.service", DEBIAN_UNIT)
    tree.link("/etc/systemd/system/etcd2.service", "/lib/systemd/system/etcd.service")
    tree.link("/etc/systemd/system/multi-user.target.wants/etcd.service", "/lib/systemd/system/etcd.service")

    assert replace(tree.discover(), peer=None, program=None) == MemberSetup(
        kind="systemd",
        source="etcd.service",
        name="node1.example",
        data_dir=tree / "/var/lib/etcd/default",
        peer_urls=("http://localhost:2380",),
        client_url="http://localhost:2379",
        tls=None,
        owner=(120, 125),
        unit="etcd.service",
    )


def test_debian_with_settings_survives_json(tree):
    tree.write(UNIT, DEBIAN_UNIT)
    settings = tree.write(
        "/etc/default/etcd",
        """
        ETCD_NAME="m1"
        ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379
        ETCD_CERT_FILE=/pki/server.crt
        DAEMON_ARGS="--initial-advertise-peer-urls https://a:2380,https://b:2380 -data-dir '/srv/my etcd'"
        """,
    )
    setup = tree.discover()

    assert (setup.name, setup.data_dir) == ("m1", tree / "/srv/my etcd")
    assert (setup.peer_urls, setup.client_url) == (("https://a:2380", "https://b:2380"), "https://10.0.0.1:2379")
    assert (setup.source, setup.obstacles) == (f"etcd.service ({settings})", ())
    assert build_model(MemberSetup, json.loads(json.dumps(to_json_value(setup)))) == setup


@pytest.mark.parametrize("flags", ["", r" --name=\"${ETCD_NAME}\" --data-dir=\"$ETCD_DATA_DIR\""])
def test_rhel_and_patroni(tree, flags):
    command = f'ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd{flags}"'
    tree.service("EnvironmentFile=-/etc/etcd/etcd.conf", "User=etcd", command)
    tree.write("/etc/etcd/etcd.conf", '#[Member]\nETCD_DATA_DIR="/var/lib/etcd/default.etcd"\nETCD_NAME="pg1"\n')
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.obstacles) == ("pg1", tree / "/var/lib/etcd/default.etcd", ())
    assert ["(ETCD_NAME, ETCD_DATA_DIR)" in warning for warning in setup.warnings] == [True] * bool(flags)


def test_kubespray_with_docker(tree):
    tree.service("User=root", "EnvironmentFile=-/etc/etcd.env", "ExecStart=/usr/local/bin/etcd")
    tree.write("/usr/local/bin/etcd", DOCKER_SCRIPT)
    tree.write("/etc/etcd.env", "ETCD_DATA_DIR=/var/lib/etcd\nETCD_NAME=etcd1\nETCD_PROXY=off\n")
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.owner, setup.obstacles) == ("etcd1", tree / "/srv/etcd", (0, 0), ())

    tree.write("/etc/etcd.env", 'ETCD_DATA_DIR=/data\nETCD_NAME="etcd1"\n')
    assert tree.discover().name == '"etcd1"'  # Docker keeps quotes
    assert "keeps /data in its container" in tree.obstacle()


@pytest.mark.parametrize(
    ("lines", "name", "data_dir"),
    [
        ([ETCD], "default", "/default.etcd"),
        ([f"{ETCD} -name a", "WorkingDirectory=-/srv"], "a", "/srv/a.etcd"),
        ([f"{ETCD} --name a --name=b --data-dir ../d/", "WorkingDirectory=/srv/x"], "b", "/srv/d"),
        ([f"{ETCD} --pre-vote --name a --auto-tls --max-wals -1 -data-dir=/d"], "a", "/d"),
        ([f"{ETCD} \\", "  --name a \\", "# --name b \\", "  --data-dir /d"], "a", "/d"),
        ([f"{ETCD} --name %l-%N-100%% --data-dir %S/%p"], "node1-etcd-100%", "/var/lib/etcd"),
        (["ExecStart=-@/usr/bin/etcd store --name a"], "a", "/a.etcd"),
        (["Environment=ETCD_NAME=a ETCD_DATA_DIR=", f"{ETCD} --name b"], "b", "/b.etcd"),
        (["Environment=ETCD_NAME=a", "Environment=", "Environment='ETCD_DATA_DIR=/x y'", ETCD], "default", "/x y"),
        (["Environment=ETCD_NAME=a", "UnsetEnvironment=ETCD_NAME", ETCD], "default", "/default.etcd"),
        (['Environment="N=a b"', ETCD + " --name ${N} --data-dir /$N/$${N}"], "a b", "/$N/${N}"),
        (["ExecStart=/usr/bin/env ETCD_NAME=a ionice -c2 -n 0 etcd"], "a", "/a.etcd"),
        (["ExecStart=/bin/sh -ec 'cd /srv; export ETCD_NAME=a; ETCD_DATA_DIR=/no; exec etcd'"], "a", "/srv/a.etcd"),
        ([f"{ETCD} --data-dir /data/x", "BindPaths=/mnt/disk:/data"], "default", "/mnt/disk/x"),
        ([ETCD + " --data-dir ${STATE_DIRECTORY}/data", "StateDirectory=store"], "default", "/var/lib/store/data"),
        (["Environment=ETCD_NAME=a 'ETCD_DATA_DIR=/open", ETCD], "a", "/a.etcd"),
        (["ExecStart=/bin/sh -c 'etcd --name ${NAME:-a}'"], "a", "/a.etcd"),
        ([ETCD, "[Install]", "Environment=ETCD_NAME=a"], "default", "/default.etcd"),
    ],
)
def test_command_lines(tree, lines, name, data_dir):
    tree.service(*lines)
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.obstacles) == (name, tree / data_dir, ())


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("  ETCD_NAME = a b \r\n", "a b"),
        ("ETCD_NAME=a # b", "a # b"),
        ("ETCD_NAME='a\\b'\"c\\\"\\d\" e'f'", "a\\bc\"\\de'f'"),
        ("ETCD_NAME=a\\\nb\\ \n", "ab "),
        ('ETCD_NAME="a\nb\\\nc"\n', "a\nbc"),
        ("A=b\nETCD_NAME=$A${A}%H\n", "$A${A}%H"),
        ("ETCD_NAME=a\n#ETCD_NAME=b\n; ETCD_NAME=c\nexport ETCD_NAME=d\nETCD_NAME\n", "a"),
        ("# it's a comment\nETCD_NAME=a\nETCD_NAME=b", "b"),
        ("ETCD_NAME=\n", "default"),
        ("\ufeffETCD_NAME=a\n", "node1.example"),
    ],
)
def test_environment_files_are_read_as_systemd_does(tree, text, name):
    tree.write(UNIT, DEBIAN_UNIT)
    tree.write("/etc/default/etcd", text.encode())

    assert tree.discover().name == name


def test_a_line_whose_meaning_depends_on_the_version_of_systemd(tree):
    tree.write(UNIT, DEBIAN_UNIT)
    tree.write("/etc/default/etcd", "#ETCD_INITIAL_CLUSTER=a,\\\nETCD_NAME=b\n")

    assert "ignores ETCD_NAME in the next line" in tree.obstacle()


def test_drop_ins_apply_in_the_order_of_their_names(tree):
    tree.write("/usr/lib/systemd/system/etcd.service", DEBIAN_UNIT)
    tree.service("User=nobody", "Environment=ETCD_NAME=hidden", path="/usr/lib/systemd/system/etcd.service.d/30.conf")
    tree.service("Environment=ETCD_NAME=last", path="/usr/lib/systemd/system/etcd.service.d/20.conf")
    tree.service("Environment=ETCD_NAME=first", "Group=disk", path=f"{UNIT}.d/10.conf")
    tree.service("ExecStart=", f"{ETCD} --data-dir /new", "EnvironmentFile=/etc/etcd/*.env", path=f"{UNIT}.d/30.conf")
    tree.service("Environment=ETCD_NAME=copy", path=f"{UNIT}.d/40.conf.bak")
    for name in "ab":
        tree.write(f"/etc/etcd/{name}.env", f"ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{name}:2380")
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.owner) == ("last", tree / "/new", (120, 6))
    assert (setup.peer_urls, setup.obstacles) == (("http://b:2380",), ())


@pytest.mark.parametrize(
    "lines",
    [[f"{ETCD} --name flag --config-file /etc/etcd.yml"], ["Environment=ETCD_CONFIG_FILE=/etc/etcd.yml", ETCD]],
)
def test_a_configuration_file_replaces_flags_and_variables(tree, lines):
    tree.service("Environment=ETCD_DATA_DIR=/ignored ETCD_FORCE_NEW_CLUSTER=true", "WorkingDirectory=/srv", *lines)
    with pytest.raises(DiscoveryError, match=r"file /etc/etcd\.yml, which is missing"):
        tree.discover()

    tree.write(
        "/etc/etcd.yml",
        """
        name: 'file'  # a comment
        data-dir:
        wal-dir: ""
        force-new-cluster: no
        listen-client-urls: https://10.0.0.1:2379
        trusted-ca-file: /ignored/outside/of/the/section
        client-transport-security:
          cert-file: /pki/server.crt
        """,
    )
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.obstacles) == ("file", tree / "/srv/file.etcd", ())
    assert (setup.client_url, setup.tls.cacert) == ("https://10.0.0.1:2379", None)


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        ([f"{ETCD} --force-new-cluster"], "has force-new-cluster"),
        (["Environment=ETCD_FORCE_NEW_CLUSTER=1", ETCD], "has force-new-cluster"),
        ([f"{ETCD} --data-dir /d --wal-dir /d/member/log"], "move the WAL to /d/member/wal"),
        (
            ["ExecStart=/usr/bin/docker run --net=host -v /d:/d image etcd --data-dir /d --wal-dir /w"],
            "keeps /w in its",
        ),
        ([f"{ETCD} --enable-v2 false --name a"], "'false', which is no flag"),
        ([f"{ETCD} --listen-client-urls http://localhost"], "add http://127.0.0.1:2379"),
        ([f"{ETCD} --listen-client-urls https://0.0.0.0:2379"], "has no cert-file"),
        ([f"{ETCD} --listen-peer-urls http://0.0.0.0:2380"], "set initial-advertise-peer-urls"),
        (["ExecStart=/bin/sh -c 'etcd --name $(hostname) --data-dir /d'"], "gets its name only when it starts"),
        (["ExecStart=/bin/sh -c 'etcd $(cat /etc/flags)'"], "gets its flags only when it starts"),
        (["ExecStart=/bin/sh -c 'etcd | logger'"], "starts /bin/sh"),
        (["ExecStart=/usr/bin/docker run -d image etcd"], "starts /usr/bin/docker"),
        (["ExecStart=/bin/sh -c 'etcd \"" + "a$LONG_NAME$@" * 50 + "'"], "starts /bin/sh"),
        (["ExecStart=/opt/start-etcd"], "starts /opt/start-etcd"),
        ([], "starts no program"),
        ([ETCD, "User=gone"], "the user gone, which does not exist"),
        ([ETCD, "EnvironmentFile=/etc/gone"], "without its file /etc/gone"),
    ],
)
def test_obstacles(tree, lines, expected):
    tree.service(*lines)

    assert expected in tree.obstacle()


def test_a_simple_script_is_read(tree):
    tree.service("ExecStart=/usr/local/bin/start --data-dir /d")
    tree.write("/usr/local/bin/start", '#!/bin/sh\nset -eu\nN=a  # the name\nexec etcd $EXTRA\\\n  --name "$N" "$@"\n')
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.obstacles) == ("a", tree / "/d", ())


def test_a_script_is_never_run(tree, tmp_path):
    tree.service("ExecStart=/usr/local/bin/etcd")
    tree.write("/usr/local/bin/etcd", f"#!/bin/sh\ntouch {tmp_path}/ran\nexec /opt/etcd\n").chmod(0o755)

    assert "can't be read without running it" in tree.obstacle()
    assert not (tmp_path / "ran").exists()


def test_harmless_settings_are_no_obstacles(tree):
    tree.service(f"{ETCD} --force-new-cluster=false --data-dir /d --wal-dir /d/member/wal/ --enable-v2")
    setup = tree.discover()

    assert setup.obstacles == ()
    assert setup.enables_v2


def test_several_units_need_a_choice(tree):
    tree.service(f"{ETCD} --name main")
    tree.service("ExecStart=/usr/bin/dcos-etcdctl backup /b/", path="/etc/systemd/system/etcd-backup.service")
    tree.service(f"{ETCD} grpc-proxy start", path="/etc/systemd/system/etcd-proxy.service")
    assert tree.discover().obstacles == ()

    tree.service(f"{ETCD} --name %j", path="/etc/systemd/system/etcd-events.service")
    assert tree.obstacle().endswith("etcd.service and etcd-events.service; choose one with --unit")
    assert (tree.discover().name, tree.discover().others) == ("main", ("etcd-events.service",))
    assert (tree.discover("etcd-events").name, tree.discover("etcd-events").obstacles) == ("events", ())
    with pytest.raises(DiscoveryError, match="starts a proxy"):
        tree.discover("etcd-proxy")


def test_an_enabled_instance_of_a_template(tree):
    tree.service(f"{ETCD} --name %i", path="/etc/systemd/system/etcd@.service")
    tree.link("/etc/systemd/system/multi-user.target.wants/etcd@blue.service", "../etcd@.service")

    assert (tree.discover().name, tree.discover().unit) == ("blue", "etcd@blue.service")


def test_a_unit_with_another_name(tree):
    tree.service(f"{ETCD} --name kv", path="/etc/systemd/system/store.service")
    with pytest.raises(DiscoveryError, match=r"give it with --unit.*All hosts are gone") as raised:
        tree.discover()

    assert raised.value.is_absent
    assert tree.discover("store").name == "kv"
    with pytest.raises(DiscoveryError, match=r"there is no unit stor\.service"):
        tree.discover("stor")


@pytest.mark.parametrize("name", ["", "--now", "../etcd", "etcd*", "a b"])
def test_an_invalid_name_of_a_unit(tree, name):
    with pytest.raises(InvalidArgumentError, match="not the name of a systemd unit"):
        tree.discover(name)


def test_a_masked_unit_keeps_its_settings(tree):
    tree.write("/lib/systemd/system/etcd.service", DEBIAN_UNIT)
    tree.link(UNIT, "/dev/null")

    assert tree.obstacle().endswith("run 'systemctl unmask etcd.service'")
    assert tree.discover().data_dir == tree / "/var/lib/etcd/default"


@needs("root")
@pytest.mark.parametrize(
    ("user", "present", "expected"),
    [("root", (120, 6), (120, 6)), ("etcd", (120, 6), (120, 6)), ("etcd", (0, 0), (120, 125))],
)
def test_new_data_belongs_to_a_user_that_etcd_can_work_with(tree, user, present, expected):
    tree.service(f"{ETCD} --data-dir /d", f"User={user}")
    os.chown(tree.write("/d/member/file", "").parent, *present)

    assert tree.discover().owner == expected


def test_the_answer_of_systemd_wins_over_the_files(tree, monkeypatch):
    tree.service(f'{ETCD} --data-dir "/srv/my etcd" --name ${{NAME}}', "Environment=NAME=edited", "User=root")
    tree.write("/etc/peers", "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://a:2380")
    command = "path=/usr/bin/etcd ; argv[]=/usr/bin/etcd --data-dir /srv/my etcd --name ${NAME} ; ignore_errors=no"
    shown = {
        "LoadState": ["loaded"],
        "ActiveState": ["inactive"],
        "NeedDaemonReload": ["yes"],
        "ExecStart": [f"{{ {command} ; start_time=[n/a] ; pid=0 }}"],
        "Environment": [r'A=b "NAME=a \"b\" \$c \\$d"'],
        "EnvironmentFiles": ["/etc/gone (ignore_errors=yes)", "/etc/peers (ignore_errors=no)"],
        "User": ["etcd"],
    }
    monkeypatch.setattr("dcos_etcd._machine.discovery.units._show", lambda *_: shown)
    setup = tree.discover()

    assert (setup.name, setup.data_dir, setup.owner) == ('a "b" $c \\$d', tree / "/srv/my etcd", (120, 125))
    assert (setup.peer_urls, setup.obstacles) == (("http://a:2380",), ())
    assert ["daemon-reload" in warning for warning in setup.warnings] == [True]
