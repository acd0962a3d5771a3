"""Small repositories of a real cluster, and ways to harm their backups."""

import json

import dcos_etcd
from support.stores.backups import save


def make_backups(cluster, directory, count=3, **options):
    """Adds backups with rising revisions, and returns them."""
    repository = dcos_etcd.Repository(directory)
    for number in range(count):
        cluster.put("number", str(number))
        save(repository, **cluster.access, **options)
    return repository.list().snapshots


def manifest_of(backup):
    return backup.path.with_name(f"{backup.name}.json")


def flip_bit(backup, offset=None):
    """Changes one bit of an archive. By default, it is in the compressed database."""
    content = bytearray(backup.path.read_bytes())
    content[offset or len(content) // 3] ^= 4
    backup.path.write_bytes(content)


def remove_hash(backup):
    """Gives a backup the manifest that release 0.3.0 would have written."""
    manifest = json.loads(manifest_of(backup).read_text())
    del manifest["archive_blake3"]
    manifest_of(backup).write_text(json.dumps(manifest))
