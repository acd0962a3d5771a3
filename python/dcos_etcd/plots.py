"""A released module. The method `plot` of each model calls one of these functions."""

from dcos_etcd.models.change_log import plot_changes
from dcos_etcd.models.contents import plot_used_space
from dcos_etcd.models.diagnosis import plot_database_sizes
