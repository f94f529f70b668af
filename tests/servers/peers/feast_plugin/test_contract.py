"""The methods that the plugin overrides still exist in Feast, with the same parameters."""

import inspect
from importlib.metadata import version

import pytest
from featuregrid.feast import FeatureGridOfflineStore, FeatureGridOnlineStore, FeatureGridSource
from featuregrid.feast._retrieval import TrainingSetJob

PRIVATE_HOOKS = {"_read_features_per_fv", "_read_features_per_fv_async", "_to_proto_impl", "_to_df_internal", "_to_arrow_internal"}
ADDED_LATER = {"online_append", "online_append_async"} if version("feast").startswith("0.64.") else set()


@pytest.mark.parametrize("plugin", [FeatureGridOnlineStore, FeatureGridOfflineStore, FeatureGridSource, TrainingSetJob])
def test_overridden_methods_have_the_parameters_of_feast(plugin):
    for name, method in inspect.getmembers(plugin, inspect.isfunction):
        if name not in vars(plugin).keys() - ADDED_LATER or (name.startswith("_") and name not in PRIVATE_HOOKS):
            continue
        problem = f"Feast {version('feast')} has changed {plugin.__base__.__name__}.{name}; adapt {plugin.__name__}"
        assert hasattr(plugin.__base__, name), problem
        ours = inspect.getfullargspec(method)
        theirs = list(inspect.signature(getattr(plugin.__base__, name)).parameters)
        assert ours.args == (theirs[: len(ours.args)] if ours.varargs else theirs), problem
