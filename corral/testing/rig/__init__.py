"""The rig that all scenarios share: namespaces, hosts, Ceph, an API client and the list of scenarios."""

import sys
from pathlib import Path

# Makes pykit importable.
sys.path.append(str(Path(__file__).resolve().parents[3] / "testing"))
