"""A released module. Each model prints itself, and has these functions next to it."""

from dcos_etcd.models.comparison import KEY_DIFFERENCE_COLUMNS, difference_cells
from dcos_etcd.models.contents import largest_prefixes
from dcos_etcd.models.put_back import conflict_warning, unanswered_warning
from dcos_etcd.models.recovery import recovery_fields, recovery_table
from dcos_etcd.models.snapshot import status_cells
