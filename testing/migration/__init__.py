"""Moves three kinds of installation to Zabra and back, with the steps that `zabra migrate check` prints."""
