"""Tests of the layers, the packages, and the promises to users of a release."""
