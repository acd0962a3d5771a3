"""Runs the export of a recovery."""


def pack(task):
    """Returns the description of the chosen data, after its archive is written."""
    data = task.run()
    data.pack()
    return data.export
