"""Features of a featuregrid cluster in services and notebooks.

`Client` and `AsyncClient` read features and push events. `infer`, `training_set`, `evaluate`, `validate` and `plan` run
the `featuregrid` program. `export_table` writes the files of a table. `LocalNode` starts a node, and
`featuregrid.testing` has clients that need none.
"""

import pkgutil

from ._batch import Token
from ._erasure import EraseResult, Erasure, ErasureFindings, ErasurePlace, ErasureStatus
from ._recent_records import RecentRecord
from ._sources import ResumedSource, SourceState
from ._usage import LastRead, Usage
from ._values import Status
from .aio import AsyncClient
from .client import Client
from .definition_types import DefinitionsDict
from .definitions import dump, infer, plan, validate
from .description import DerivedSource, Description, Metadata
from .errors import (
    Aborted,
    Damaged,
    DataWarning,
    DeadlineExceeded,
    DefinitionsError,
    DeprecatedWarning,
    Error,
    IncompleteHistory,
    InvalidRequest,
    LimitExceeded,
    MissingValue,
    Mistake,
    NotFound,
    Overloaded,
    PermissionDenied,
    ProgramFailed,
    ProgramNotFound,
    RateLimited,
    Refused,
    Unauthenticated,
    Unavailable,
    UnsupportedNode,
)
from .exports import export_table
from .local import LocalNode
from .results import Identity, PushCounts, PushResult, Row, Rows, TableLoad
from .training import evaluate, training_set

# Stubs that users generate from the proto files are `featuregrid.v1`, which this package would otherwise hide.
__path__ = pkgutil.extend_path(__path__, __name__)

__all__ = [
    "Aborted",
    "AsyncClient",
    "Client",
    "Damaged",
    "DataWarning",
    "DeadlineExceeded",
    "DefinitionsDict",
    "DefinitionsError",
    "DeprecatedWarning",
    "DerivedSource",
    "Description",
    "EraseResult",
    "Erasure",
    "ErasureFindings",
    "ErasurePlace",
    "ErasureStatus",
    "Error",
    "Identity",
    "IncompleteHistory",
    "InvalidRequest",
    "LastRead",
    "LimitExceeded",
    "LocalNode",
    "Metadata",
    "MissingValue",
    "Mistake",
    "NotFound",
    "Overloaded",
    "PermissionDenied",
    "ProgramFailed",
    "ProgramNotFound",
    "PushCounts",
    "PushResult",
    "RateLimited",
    "RecentRecord",
    "Refused",
    "ResumedSource",
    "Row",
    "Rows",
    "SourceState",
    "Status",
    "TableLoad",
    "Token",
    "Unauthenticated",
    "Unavailable",
    "UnsupportedNode",
    "Usage",
    "dump",
    "evaluate",
    "export_table",
    "infer",
    "plan",
    "training_set",
    "validate",
]
