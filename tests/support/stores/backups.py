"""Takes backups for tests that are about what a repository does with them, and not about their verdict."""

import dcos_etcd


def save(path, **options):
    """Returns the report of a saved backup, even if the state of its cluster or repository fails the run."""
    try:
        return dcos_etcd.backup(path, **options)
    except dcos_etcd.JobError as error:
        return error.report.backup
