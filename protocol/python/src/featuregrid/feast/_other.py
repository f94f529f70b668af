"""The stores for views that are not the grid's. Each gets a configuration in which it is the only store."""

from feast import RepoConfig
from feast.infra.offline_stores.offline_store import OfflineStore
from feast.infra.offline_stores.offline_utils import get_offline_store_from_config
from feast.infra.online_stores.helpers import get_online_store_from_config
from feast.infra.online_stores.online_store import OnlineStore

from ._settings import offline_settings, online_settings


class OtherOnlineStore:
    def __init__(self, config: RepoConfig) -> None:
        self.config = config.model_copy(update={"online_config": online_settings(config).other})
        self.config._online_store = None
        self.store: OnlineStore = get_online_store_from_config(self.config.online_store)


class OtherOfflineStore:
    def __init__(self, config: RepoConfig) -> None:
        self.config = config.model_copy(update={"offline_config": offline_settings(config).other})
        self.config._offline_store = None
        self.store: OfflineStore = get_offline_store_from_config(self.config.offline_store)
