"""Tests of the judgment of a broken cluster, without servers."""
