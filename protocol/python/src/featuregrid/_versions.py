"""Warnings about releases of other packages, which an installation should not refuse."""

import re
import warnings

_FEAST_NEWEST = "0.69"
_GRPC_FOR_FORKS = "1.80"


def warn_if_feast_is_untested(version: str) -> None:
    if _release(version) > _release(_FEAST_NEWEST):
        advice = f"if a call fails, install feast=={_FEAST_NEWEST}.*"
        warnings.warn(f"featuregrid is tested up to Feast {_FEAST_NEWEST}, not with {version}; {advice}", stacklevel=2)


def warn_if_grpc_cannot_fork(version: str) -> None:
    if _release(version) < _release(_GRPC_FOR_FORKS):
        why = f"with grpcio {version}, a fork during a call of featuregrid can crash both processes"
        warnings.warn(f"{why}; install grpcio>={_GRPC_FOR_FORKS}", RuntimeWarning, stacklevel=3)


def _release(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]
