"""Stands in for `systemctl` and `journalctl` of CentOS 7, with the quirks in the source of Red Hat's systemd 219.

Its arguments are a JSON file with `units` and `journal`, the name of the program, and the arguments of that program.
"""

import getopt
import json
import sys

LISTS = ("Requires", "Wants", "BindsTo", "RequiredBy", "BoundBy", "ConsistsOf", "Environment", "ExecStart")
PROPERTIES = dict.fromkeys(LISTS, "") | {
    "ActiveState": "inactive",
    "ExecMainPID": "0",
    "Job": "",
    "LoadState": "loaded",
    "RemainAfterExit": "no",
    "Result": "success",
    "StartLimitInterval": "10000000",
    "Type": "simple",
    "UnitFileState": "disabled",
}


def systemctl(state, words):
    flags, (verb, name) = getopt.gnu_getopt(words, "", ["property="])
    unit = PROPERTIES | state["units"].get(name, {"LoadState": "not-found"})
    if verb == "is-active":  # check_one_unit does not load a unit
        is_loaded = unit["ActiveState"] != "inactive" or unit["UnitFileState"] == "enabled"
        sys.stdout.write(f"{unit['ActiveState'] if is_loaded else 'unknown'}\n")
        return 0 if unit["ActiveState"] == "active" else 3
    assert verb == "show"
    wanted = {key for _, keys in flags for key in keys.split(",")} or {key for key in unit if unit[key]}
    sys.stdout.writelines(f"{key}={value}\n" for key, value in unit.items() if key in wanted)
    return 0 if wanted <= unit.keys() else 1  # show_one


def journalctl(state, words):
    flags = dict(
        getopt.gnu_getopt(words, "", ["unit=", "since=", "lines=", "output=", "reverse", "all", "no-pager"])[0]
    )
    assert "--reverse" in flags
    entries = state["journal"][::-1]
    if count := int(flags.get("--lines", 0)):  # main skips back first, whatever the direction
        entries = entries[min(count, len(entries)) - 1 :][:count]
    for time, pid, message in entries:
        if time >= int(flags["--since"].removeprefix("@")):
            entry = f'{{ "_PID" : "{pid}", "PRIORITY" : "6", "MESSAGE" : {escape(message)} }}'
            sys.stdout.buffer.write(f"{message if flags['--output'] == 'cat' else entry}\n".encode())
    return 0


def escape(message):
    """json_escape takes a byte above 127 for a negative control character."""
    if not message.isprintable():
        return list(message.encode())
    quoted = json.dumps(message, ensure_ascii=False).encode()
    return "".join(chr(byte) if byte < 128 else f"\\uffffff{byte:x}" for byte in quoted)


if __name__ == "__main__":
    with open(sys.argv[1], encoding="utf-8") as file:  # noqa: PTH123 - pathlib would slow down each start
        sys.exit({"systemctl": systemctl, "journalctl": journalctl}[sys.argv[2]](json.load(file), sys.argv[3:]))
