"""The scheduled job: a backup, and the steps that keep its repository in order."""
