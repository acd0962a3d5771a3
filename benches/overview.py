"""Compares the check of many distant repositories with that of one: `make bench NAME=overview`."""

import os
import statistics
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import dcos_etcd
from fill import run_server
from link import far_away
from report import format_steps
from runner import OURS, Benchmark, create_parser, open_benchmark
from support.stores.object_stores import BUCKET, S3Server, run_minio

REPOSITORIES, BACKUPS, ROUND_TRIP = 100, 60, 0.05


def fill_bucket(bench: Benchmark, store: S3Server) -> None:
    """Give each repository the same real backups, and a drill."""
    model = bench.directory / "model"
    with run_server(bench.directory) as cluster:
        for number in range(BACKUPS):
            cluster.put(f"/key/{number}", "value")
            dcos_etcd.backup(f"{model}/", **cluster.access)
    dcos_etcd.drill(model, members=1)
    files = {path.relative_to(model): path.read_bytes() for path in model.glob("*/*")}
    put = partial(store.connect().put_object, Bucket=BUCKET)
    with ThreadPoolExecutor(4) as pool:
        uploads = [
            pool.submit(put, Key=f"fleet/cluster{number}/{name}", Body=content)
            for number in range(REPOSITORIES)
            for name, content in files.items()
        ]
    for upload in uploads:
        upload.result()


def compare(bench: Benchmark) -> None:
    """Check one repository, and their common prefix."""
    (bench.directory / "minio").mkdir()
    with run_minio(bench.directory / "minio") as store, far_away(store.endpoint, ROUND_TRIP) as endpoint:
        fill_bucket(bench, store)
        os.environ.update(store.environment, AWS_ENDPOINT_URL=endpoint)
        paths = {"one repository": "fleet/cluster0/", f"{REPOSITORIES} repositories": "fleet/"}
        bench.repeat([partial(bench.measure, title, [OURS, "check", f"{store.url}/{paths[title]}"]) for title in paths])
    one, all_of_them = (statistics.median(run.wall for run in bench[title].runs) for title in paths)
    print(format_steps(bench.steps.values()), f"all / one: {all_of_them / one:.1f}", sep="\n\n")


if __name__ == "__main__":
    with open_benchmark(create_parser(__doc__), gib=1) as benchmark:
        compare(benchmark)
