//! `featuregrid access`: makes API tokens, checks an access file, and asks a node who the caller is.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use featuregrid_access::{AccessRules, api_token};
use featuregrid_base::terminal::escaped;
use featuregrid_base::{remark, say};
use featuregrid_protocol::wire::v1::{GetIdentityRequest, GetIdentityResponse};
use featuregrid_server::client;
use serde_json::json;

use super::errors::needing;
use super::output::{OutputFormat, print_warnings, table};
use super::variables::VariableArguments;

/// `featuregrid access`
#[derive(Debug, Subcommand)]
pub(super) enum AccessCommand {
    /// Create an API token.
    ///
    /// Prints the token to stdout, and its line for the access file to stderr. The token is not stored anywhere.
    Token {
        /// Name of the token in the access file and in the audit log.
        name: String,
    },
    /// Check an access file, and list its grants.
    Check {
        /// The access file.
        file: PathBuf,
        /// Definitions to check the access file against; may be repeated. The command warns if a grant's `only` list
        /// contains a name that is not defined.
        #[arg(long, value_name = "PATH")]
        definitions: Vec<PathBuf>,
        #[command(flatten)]
        variables: VariableArguments,
    },
    /// Print your identity and roles, as seen by a node.
    ///
    /// Like all commands, it sends access.token or FEATUREGRID_TOKEN, and the certificate set in `tls`.
    Whoami {
        /// Address of a node.
        #[arg(long, default_value = super::ADDRESS)]
        address: String,
        /// Output format.
        #[arg(short, long, value_enum, default_value = "table")]
        output: OutputFormat,
    },
}

pub(super) async fn run(command: AccessCommand) -> anyhow::Result<ExitCode> {
    match command {
        AccessCommand::Token { name } => {
            let (token, hash) = api_token::generate(&name)?;
            say!("{token}");
            remark!("add this below `tokens:` in the access file, and a grant to 'token:{name}':");
            remark!("  {name}: {{ sha256: ['{hash}'] }}");
        }
        AccessCommand::Check { file, definitions, variables } => {
            let rules = AccessRules::read(&file)?;
            let rows: Vec<_> = rules.describe().into_iter().map(Vec::from).collect();
            table(&["to", "may"], &rows);
            if !definitions.is_empty() {
                print_warnings(&rules.unmatched_names(&variables.input(definitions).plan()?));
            }
            say!("{} is valid", file.display());
        }
        AccessCommand::Whoami { address, output } => {
            let reply = client::connect(&address, Duration::ZERO).await?.get_identity(GetIdentityRequest {}).await;
            let reply = reply.map_err(needing("access control"))?;
            // `only` maps each restricted role to the objects for which it is granted.
            let GetIdentityResponse { identity, roles, only } = reply.into_inner();

            let mut report = json!({ "identity": identity, "roles": roles });
            if !only.is_empty() {
                report["only"] = json!(only);
            }
            let with_scope =
                |role: &String| only.get(role).map_or_else(|| role.clone(), |scope| format!("{role} (only {scope})"));
            let scoped_roles: Vec<String> = roles.iter().map(with_scope).collect();

            match output {
                OutputFormat::Json => say!("{report}"),
                OutputFormat::Table if scoped_roles.is_empty() => say!("{} has no role", escaped(&identity)),
                OutputFormat::Table => say!("{} may {}", escaped(&identity), scoped_roles.join(", ")),
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}
