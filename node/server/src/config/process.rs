//! Reads the settings of this process from its configuration file and its environment.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

use super::{CONFIG_BYTES_MAX, EffectiveSettings, FlagValue};

/// Resolves the settings. Precedence: flags, environment, configuration file, defaults.
pub fn effective(config: Option<&Path>, flags: &[FlagValue]) -> anyhow::Result<EffectiveSettings> {
    let named = std::env::var_os("FEATUREGRID_CONFIG").filter(|name| !name.is_empty()).map(PathBuf::from);
    let file = config.map(Path::to_owned).or(named).as_deref().map(read).transpose()?;
    let file = file.as_ref().map(|(name, text)| (name.as_str(), text.as_str()));
    // Variables that are not UTF-8 cannot be settings.
    let environment =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Ok(EffectiveSettings::resolve(file, environment, flags)?)
}

fn read(path: &Path) -> anyhow::Result<(String, String)> {
    let name = path.display().to_string();
    let length = std::fs::metadata(path).with_context(|| format!("configuration {name}"))?.len();
    if length > CONFIG_BYTES_MAX as u64 {
        bail!("configuration {name}: the file has {length} bytes; the limit is {CONFIG_BYTES_MAX}");
    }
    let text = std::fs::read_to_string(path).with_context(|| format!("configuration {name}"))?;
    Ok((name, text))
}
