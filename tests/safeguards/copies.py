"""Runs the job of `copy`, and looks at its result as a monitor would."""

import json
from pathlib import Path

import dcos_etcd
from support.command_line import call_main
from support.stores.age import KEYS

ENCRYPT = f"--recipient={KEYS[0].public}"
NAMES = [b"/app/%02d" % number for number in range(40)]
NEWEST_ONLY = ("--keep-last=1", "--keep-within=0")
TOKEN = "s3cret-token"


class Copy:
    """A copy of `original` below `home`. Unless a run has other flags, it keeps only the newest backup."""

    def __init__(self, original, home, service):
        home.mkdir()
        KEYS[0].write(home / "key.txt")
        self.original, self.service, self.path, self.textfile = original, service, home / "copy", home / "copy.prom"
        self.key, self.repository = f"--identity={home / 'key.txt'}", dcos_etcd.Repository(self.path)
        self.report, self.log = {}, ""

    def run(self, *flags, keep=NEWEST_ONLY, original=None):
        """Returns the ids of what has failed the run, on which the exit code, the ping and the metrics must agree."""
        self.service.requests.clear()
        monitors = (f"--ping-url={self.service.url}/{TOKEN}", f"--textfile={self.textfile}")
        done = call_main("copy", original or self.original, self.path, "--json", *keep, *monitors, *flags)
        self.report, self.log = json.loads(done.stdout), done.stderr
        failed = [problem["id"] for problem in self.report["problems"] if problem["fails"]]
        [(_, path, _)] = self.service.requests
        assert (done.returncode, path) == ((1, f"/{TOKEN}/fail") if failed else (0, f"/{TOKEN}")), done.stderr
        assert f'_alarms{{repository="{self.path}/",role="copy"}} {len(failed)}\n' in self.textfile.read_text()
        assert TOKEN not in done.stdout + done.stderr
        return failed

    def names(self):
        return [backup.name for backup in self.repository.list()]

    def read_files(self):
        return {str(path.relative_to(self.path)): path.read_bytes() for path in self.path.glob("[sch]*/*")}


def back_up(site, *flags):
    """Returns the new, encrypted backup."""
    site.back_up(ENCRYPT, *flags)
    return site.repository.list().snapshots[-1]


def corrupt(path):
    content = bytearray(Path(path).read_bytes())
    content[-20] ^= 1
    Path(path).write_bytes(content)


def redate(site, backup, year):
    """Gives a backup a name with another year, and returns that name."""
    for file in site.path.glob(f"snapshots/{backup.name}.*"):
        file.rename(file.with_name(f"{year}{file.name[4:]}"))
    return f"{year}{backup.name[4:]}"
