"""Tests of real applications on a three-server ensemble."""
