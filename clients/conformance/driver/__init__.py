"""Plays scenarios against a real cluster through the runners of the SDKs. See README.md."""


class Failure(Exception):
    """An SDK or the cluster did not do what a scenario expects."""
