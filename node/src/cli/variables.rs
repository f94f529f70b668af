//! The flags that give values to the variables of definitions.

use std::path::PathBuf;

use featuregrid_files::definition_file::DefinitionInput;

#[derive(Debug, Default, clap::Args)]
pub(super) struct VariableArguments {
    /// Set a variable in the definitions, overriding any value from --vars; may be repeated.
    #[arg(long = "var", value_name = "NAME=VALUE")]
    assignments: Vec<String>,
    /// YAML file with variable values; may be repeated.
    #[arg(long = "vars", value_name = "FILE")]
    variable_files: Vec<PathBuf>,
}

/// For commands that compare definitions with those of a cluster.
#[derive(Debug, clap::Args)]
pub(super) struct OwnerArguments {
    #[command(flatten)]
    pub(super) variables: VariableArguments,
    /// Include only the objects that belong to the `owner` declared in the files. Objects that belong to other owners
    /// are left unchanged.
    #[arg(long)]
    pub(super) only: bool,
}

impl VariableArguments {
    pub(super) fn input(&self, paths: Vec<PathBuf>) -> DefinitionInput {
        DefinitionInput {
            paths,
            assignments: self.assignments.clone(),
            variable_files: self.variable_files.clone(),
            is_only: false,
        }
    }
}

impl OwnerArguments {
    pub(super) fn input(&self, paths: Vec<PathBuf>) -> DefinitionInput {
        DefinitionInput { is_only: self.only, ..self.variables.input(paths) }
    }
}
