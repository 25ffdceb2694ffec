//! The commands, one file or folder each.
//!
//! `run` dispatches the parsed command line of `carillon`. Import, export, benchmarks and
//! Kubernetes are separate programs. For those, `become_program` replaces this process, and returns
//! only an error.

pub mod admin;
pub mod api_key;
pub mod call;
pub mod chat;
pub mod console;
pub mod conversation;
pub mod dev;
pub mod errors;
pub mod group;
pub mod inspect;
pub mod live_bench;
pub mod media;
pub mod messages;
pub mod push;
pub mod search;
pub mod token;
pub mod user;
pub mod webhooks;

use std::process::ExitCode;
use std::time::Duration;

use carillon_client::{Api, Client};
use clap::Subcommand;

use crate::arguments::{Arguments, Cluster};
use crate::program::{ForwardedArguments, become_program};

/// Timeout of a call: longer than an election, and short enough for interactive use.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The commands of `carillon`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a local development cluster
    Dev(dev::DevArguments),
    /// Chat in the terminal
    Chat(chat::ChatArguments),
    /// Send a message
    Send(messages::SendArguments),
    /// List and inspect conversations
    #[command(subcommand)]
    Conversation(conversation::ConversationCommand),
    /// Show a conversation's messages
    History(messages::HistoryArguments),
    /// Search messages
    Search(search::SearchArguments),
    /// Read a user's inbox from a cursor
    Sync(messages::SyncArguments),
    /// Import conversations from another chat
    Import(ForwardedArguments),
    /// Export conversations to a file
    Export(ForwardedArguments),
    /// Download files from messages
    #[command(subcommand)]
    Media(media::MediaCommand),
    /// Manage users as the application backend
    ///
    /// Outside of development mode this needs an API key with the scope `users` (--token-file).
    #[command(
        subcommand,
        after_help = "For other tasks use `carillon call`, such as: carillon call DeleteUser"
    )]
    User(user::UserCommand),
    /// Explain why a user did not get a message
    ///
    /// Outside of development mode this needs an API key with the scopes `users` and `chat.read`
    /// (--token-file).
    ///
    /// Example: carillon explain team 42 --for bob
    Explain(inspect::ExplainArguments),
    /// Test the webhook and manage its events
    ///
    /// Outside of development mode this needs an API key with the scope `users`, and to list
    /// events also `chat.read` (--token-file).
    #[command(subcommand)]
    Webhooks(webhooks::WebhooksCommand),
    /// List recent rejections, webhook failures and pushes
    ///
    /// Outside of development mode this needs an API key with the scope `users` (--token-file).
    Errors(errors::ErrorsArguments),
    /// Check users' tokens
    ///
    /// Outside of development mode this needs an API key with the scope `users` (--token-file).
    #[command(subcommand)]
    Token(token::TokenCommand),
    /// Test and send push notifications
    ///
    /// Outside of development mode this needs an API key (--token-file): with the scope `users` to
    /// test and send, and with `chat.read` to list.
    #[command(subcommand)]
    Push(push::PushCommand),
    /// Create groups and add members
    #[command(
        subcommand,
        after_help = "For other tasks use `carillon call`, such as: carillon call RemoveMembers"
    )]
    Group(group::GroupCommand),
    /// Call any method of the API, with JSON
    ///
    /// Takes the unary methods of the services `Chat`, `Backend` and `Moderation`, and prints the
    /// response in JSON. The error for an unknown method or field suggests valid ones.
    ///
    /// Example: carillon call --as alice ListPins '{"conversation_id": "@bob"}'
    Call(call::CallArguments),
    /// Monitor and operate a cluster
    Admin(admin::AdminArguments),
    /// Print a link that signs you in to the web console
    ///
    /// Outside of development mode this needs the certificate of an admin or a viewer. The link
    /// works without a quorum and without the identity provider.
    Console(console::ConsoleArguments),
    /// Manage a cluster on Kubernetes; also `kubectl carillon`
    #[command(visible_alias = "k8s")]
    Kubernetes(ForwardedArguments),
    /// Create API keys for your backend
    #[command(subcommand)]
    ApiKey(api_key::ApiKeyCommand),
    /// Benchmark a cluster
    Bench(ForwardedArguments),
}

/// Runs a command. Only `dev` and `admin` choose their own exit code.
pub async fn run(arguments: Arguments<Command>) -> anyhow::Result<ExitCode> {
    let Arguments {
        output,
        cluster,
        command,
    } = arguments;
    match command {
        Command::Dev(arguments) => return dev::run(arguments, output).await,
        Command::Chat(arguments) => chat::run(arguments, &cluster, output).await?,
        Command::Send(arguments) => messages::send(arguments, &cluster, output).await?,
        Command::Conversation(command) => conversation::run(command, &cluster, output).await?,
        Command::History(arguments) => messages::history(arguments, &cluster, output).await?,
        Command::Search(arguments) => search::run(arguments, &cluster, output).await?,
        Command::Sync(arguments) => messages::sync(arguments, &cluster, output).await?,
        Command::Import(_) | Command::Export(_) => {
            return Err(become_program("carillon-import-export"));
        }
        Command::Media(command) => media::run(command, &cluster, output).await?,
        Command::User(command) => user::run(command, &cluster, output).await?,
        Command::Explain(arguments) => inspect::explain(arguments, &cluster, output).await?,
        Command::Webhooks(command) => webhooks::run(command, &cluster, output).await?,
        Command::Errors(arguments) => errors::run(arguments, &cluster, output).await?,
        Command::Token(command) => token::run(command, &cluster, output).await?,
        Command::Push(command) => push::run(command, &cluster, output).await?,
        Command::Group(command) => group::run(command, &cluster, output).await?,
        Command::Call(arguments) => call::run(arguments, &cluster).await?,
        Command::Console(arguments) => console::run(arguments, &cluster, output).await?,
        Command::ApiKey(command) => api_key::run(command, output)?,
        Command::Kubernetes(_) => return Err(become_program("kubectl-carillon")),
        Command::Admin(command) => return admin::run(command, &cluster, output).await,
        Command::Bench(_) => return Err(become_program("carillon-bench")),
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns a client for unary calls of a user.
pub fn api(cluster: &Cluster, user: &str) -> anyhow::Result<Api> {
    let api = Client::builder(&cluster.endpoints)
        .credentials(cluster.credentials()?)
        .user(user)
        .call_timeout(CALL_LIMIT)
        .api()?;
    Ok(api)
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::arguments::{Output, faulty_help};

    #[test]
    fn cli_definition_is_valid() {
        let command = Arguments::<Command>::command();
        assert_eq!(faulty_help(&command), Vec::<String>::new());
        command.debug_assert();
    }

    #[test]
    fn endpoints_can_be_repeated_or_comma_separated() {
        let parse = |list: &[&str]| Arguments::<Command>::try_parse_from(list).expect("parsed");
        let parsed = parse(&["carillon", "admin", "status", "--endpoint", "a:1,b:2"]);
        assert_eq!(parsed.cluster.endpoints, ["a:1", "b:2"]);
        let parsed = parse(&[
            "carillon",
            "--endpoint",
            "a:1",
            "--endpoint",
            "b:2",
            "-o",
            "json",
            "admin",
            "nodes",
        ]);
        assert_eq!(parsed.cluster.endpoints, ["a:1", "b:2"]);
        assert_eq!(parsed.output, Output::Json);
    }

    #[test]
    fn target_requires_exactly_one_option() {
        let send = ["carillon", "send", "--as", "bob"];
        let with = |rest: &[&str]| {
            Arguments::<Command>::try_parse_from(send.iter().copied().chain(rest.iter().copied()))
        };
        assert!(with(&["hi"]).is_err());
        assert!(with(&["--to", "a", "-c", "b", "hi"]).is_err());
        let parsed = with(&["--to", "alice", "hi"]).expect("parsed");
        match parsed.command {
            Command::Send(send) => {
                assert_eq!(send.target.id("bob").as_str(), "direct:alice,bob");
            }
            other => panic!("{other:?}"),
        }
    }
}
