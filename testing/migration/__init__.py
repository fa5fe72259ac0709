"""Moves installations of ZooKeeper to Zabra and back, with the steps that `zabra migrate check` prints."""
