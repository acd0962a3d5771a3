"""The part of `diagnostic` that looks at the member of this machine.

Data that is in use is not checked for damage. Data of a newer etcd is recognized by the log of a failed start. To time
the disk, a file without a name is synced. Only root can read the journal of an unfinished recovery.
"""
