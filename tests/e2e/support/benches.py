"""The clients and memory limits that the checks borrow from the benchmarks."""

import pathlib
import sys

sys.path.append(str(pathlib.Path(__file__).resolve().parents[3] / "benches"))
import greedy_clients as greedy
from greedy_clients import TIMEOUT, pb
from large_keys import Keys
from members import control_group, memory_limit
from million import fill_v2

__all__ = ["TIMEOUT", "Keys", "control_group", "fill_v2", "greedy", "memory_limit", "pb"]
