//! Reads the settings of this process from its configuration file and its environment.

use std::path::{Path, PathBuf};

use super::{EffectiveSettings, FlagValue};

/// Resolves the settings. Precedence: flags, environment, configuration file, defaults.
pub fn effective(config: Option<&Path>, flags: &[FlagValue]) -> anyhow::Result<EffectiveSettings> {
    let path_from_variable = std::env::var_os("FEATUREGRID_CONFIG").filter(|name| !name.is_empty()).map(PathBuf::from);
    let path = config.or(path_from_variable.as_deref());
    let loaded = path.map(read).transpose()?;
    let file = loaded.as_ref().map(|(name, text)| (name.as_str(), text.as_str()));

    // Variables that are not UTF-8 cannot be settings.
    let environment =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Ok(EffectiveSettings::resolve(file, environment, flags)?)
}

/// Returns the display name and the text of a configuration file.
fn read(path: &Path) -> anyhow::Result<(String, String)> {
    let text = featuregrid_base::text_file::read(path).map_err(|error| anyhow::anyhow!("configuration {error:#}"))?;
    Ok((path.display().to_string(), text))
}
