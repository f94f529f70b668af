"""featuregrid as the online and offline store of Feast. Needs the extra `feast`; see docs/use/feast.md."""

from feast.version import get_version

from .._versions import warn_if_feast_is_untested
from ._objects import objects
from ._source import FeatureGridSource
from .offline import FeatureGridOfflineStore, FeatureGridOfflineStoreConfig
from .online import FeatureGridOnlineStore, FeatureGridOnlineStoreConfig

__all__ = [
    "FeatureGridOfflineStore",
    "FeatureGridOfflineStoreConfig",
    "FeatureGridOnlineStore",
    "FeatureGridOnlineStoreConfig",
    "FeatureGridSource",
    "objects",
]

warn_if_feast_is_untested(get_version())
