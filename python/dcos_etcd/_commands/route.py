"""The way to a running cluster: straight to its endpoints, or through a tunnel to its containers."""

from collections.abc import Callable
from dataclasses import is_dataclass
from functools import partial

from dcos_etcd._base.output.commands import USER_FLAGS, using
from dcos_etcd._base.output.options import option
from dcos_etcd._calls.arguments import DEFAULT_ENDPOINTS, ClusterAccess
from dcos_etcd._calls.keywords import list_options
from dcos_etcd._calls.options import Containers
from dcos_etcd._calls.steps import Runner, Steps
from dcos_etcd._calls.tasks import BlockingTask, Task
from dcos_etcd.exceptions import InvalidArgumentError
from dcos_etcd.models._problems import add_problems, make_problem
lazy from dcos_etcd._cluster.fleet.tunnel import Tunnel


def has_containers(options: Containers) -> bool:
    return any(options.get(name) is not None for name in list_options(Containers))


class Route:
    """The checked arguments with which a function reaches etcd. `help(dcos_etcd)` describes them."""

    def __init__(self, access: ClusterAccess, options: Containers | None = None, kubeconfig: str | None = None) -> None:
        self._access = access
        self._tunnel: Tunnel | None = None
        if not options or not has_containers(options):
            return
        containers, statefulset = options.get("containers"), options.get("statefulset")
        context, image = options.get("context"), options.get("image")
        self._tunnel = Tunnel(
            containers, statefulset, context, image, tls=access.tls, user=access.user, kubeconfig=kubeconfig
        )
        if tuple(access.endpoints) != DEFAULT_ENDPOINTS:
            chooser = option("containers" if statefulset is None else "statefulset")
            raise InvalidArgumentError(f"{option('endpoints')} cannot be used with {chooser}; leave one out")

    def run[R](self, create: Callable[[ClusterAccess], Task[R]]) -> Task[R]:
        """Return the task that `create` makes. A tunnel is open only while this task runs."""
        return create(self._access) if self._tunnel is None else Steps(partial(self._forward, self._tunnel, create))

    async def _forward[R](self, tunnel: Tunnel, create: Callable[[ClusterAccess], Task[R]], run: Runner) -> R:
        try:
            reached = await run(tunnel.open())
            access = ClusterAccess(
                **reached, dial_timeout=self._access.dial_timeout, command_timeout=self._access.command_timeout
            )
            given = USER_FLAGS.get()
            with using(tunnel.flags._replace(path=given.path, identities=given.identities, env_files=given.env_files)):
                result = await run(create(access))
            left_out = (make_problem("endpoint-skipped", message) for message in tunnel.warnings)
            return add_problems(result, left_out) if is_dataclass(type(result)) else result
        finally:
            await run(BlockingTask(tunnel.close))
