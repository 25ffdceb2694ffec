//! Compiles the `.proto` files with protox, so that no `protoc` is needed.
//!
//! Besides the types of prost and the clients of tonic, it writes Rust files that the modules of
//! this crate include. They derive lists of methods and trait implementations from the *contract*,
//! which is all `.proto` files together. So a new `rpc` needs no list to be updated by hand.

mod build_policies;

use std::fmt::{self, Write as _};
use std::path::PathBuf;

use heck::ToSnakeCase as _;
use prost::Message;
use protox::prost_reflect::{DescriptorPool, MessageDescriptor};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const FILES: [&str; 5] = [
        "carillon/v1/chat.proto",
        "carillon/v1/backend.proto",
        "carillon/v1/moderation.proto",
        "carillon/admin/v1/admin.proto",
        "carillon/internal/v1/peer.proto",
    ];
    // Lists the files instead of the directory, because the directory's modification time is that
    // of the clone.
    for file in FILES {
        println!("cargo:rerun-if-changed=proto/{file}");
    }

    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).include_source_info(true);
    compiler.open_files(FILES)?;
    let contract = compiler.descriptor_pool();
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    // The file that gRPC reflection serves.
    std::fs::write(out.join("carillon.bin"), encoded_files(&contract))?;
    let policies = build_policies::generate(&contract)?;
    std::fs::write(out.join("policies.rs"), policies)?;
    std::fs::write(out.join("requests.rs"), request_impls(&contract)?)?;
    std::fs::write(out.join("methods.rs"), method_macros(&contract)?)?;
    std::fs::write(out.join("client.rs"), client_impls(&contract)?)?;
    std::fs::write(out.join("embedded.rs"), embedded_messages(&contract))?;

    let mut config = tonic_prost_build::Config::new();

    // All `bytes` fields become `Bytes`, which share the buffer that they were decoded from.
    config.bytes(["."]);
    // The JSON encoding finds the descriptor of a type by its name.
    config.enable_type_names();
    // Rare fields that are larger than the rest of their message. Boxing them makes the message
    // smaller in memory.
    config.boxed(".carillon.v1.Message.annotations");
    config.boxed(".carillon.v1.SystemMessage.change.updated");
    config.boxed(".carillon.v1.Conversation.support");
    config.boxed(".carillon.v1.Conversation.root");
    config.boxed(".carillon.v1.ConversationSummary.root");
    config.boxed(".carillon.v1.Repost.original");
    config.boxed(".carillon.v1.Disconnect.next_node");
    config.boxed(".carillon.v1.InboxEntry.state");
    config.boxed(".carillon.v1.InboxEntry.contact");
    config.boxed(".carillon.v1.NotificationCreated.notification");
    config.boxed(".carillon.v1.WebhookEvent.event.message_missed");
    config.boxed(".carillon.v1.WebhookEvent.event.message_created");
    for kind in ["image", "audio", "video", "file", "link", "location"] {
        config.boxed(format!(".carillon.v1.Attachment.kind.{kind}"));
    }
    // A sorted map, so that equal contents have equal bytes.
    config.btree_map([
        ".carillon.v1.Content.attributes",
        ".carillon.v1.ConversationSummary.attributes",
    ]);

    tonic_prost_build::configure()
        // No transport functions, because their `connect` would conflict with the call `Connect`.
        // Create clients with `new(channel)`.
        .build_transport(false)
        // A node passes calls to its handlers with the macros of src/methods.rs.
        .build_server(false)
        .codec_path("crate::codec::ProtoCodec")
        .compile_fds_with_config(compiler.file_descriptor_set(), config)?;
    Ok(())
}

/// Encodes a `FileDescriptorSet` with the `policy` options, which the type of prost would drop.
fn encoded_files(contract: &DescriptorPool) -> Vec<u8> {
    // The number of the field `FileDescriptorSet.file`.
    const FILE_FIELD: u32 = 1;
    let mut set = Vec::new();
    for file in contract.files() {
        let encoded = if file.package_name() == "google.protobuf" {
            // Its comments would only make each program larger.
            let mut file = file.file_descriptor_proto().clone();
            file.source_code_info = None;
            file.encode_to_vec()
        } else {
            file.encode_to_vec()
        };
        prost::encoding::bytes::encode(FILE_FIELD, &encoded, &mut set);
    }
    set
}

/// Implements the traits of src/client.rs for the request of each public method.
fn client_impls(contract: &DescriptorPool) -> Result<String, fmt::Error> {
    let mut code = String::new();
    for service in contract.services() {
        for method in service.methods() {
            let (module, kind) = match (service.name(), method.is_server_streaming()) {
                ("Chat", false) => ("v1", "ChatRequest"),
                ("Backend" | "Moderation", false) => ("v1", "BackendRequest"),
                ("Admin", false) => ("admin", "AdminRequest"),
                ("Admin", true) => ("admin", "StreamingAdminRequest"),
                // The streams of `Chat` and the service between nodes do not use these traits.
                _ => continue,
            };
            let path = format!("/{}/{}", service.full_name(), method.name());
            let request = format!("crate::{module}::{}", method.input().name());
            // The only method that takes the request and the response of another one, which is in
            // `Chat`. That one implements `Rpc`, so this one adds only its own path.
            if method.name() == "SearchMessages" {
                writeln!(
                    code,
                    "impl {kind} for {request} {{ const BACKEND_PATH: &'static str = {path:?}; }}"
                )?;
                continue;
            }
            writeln!(
                code,
                "impl {kind} for {request} {{}}
                impl Rpc for {request} {{
                    const PATH: &'static str = {path:?};
                    type Response = crate::{module}::{};
                }}",
                method.output().name()
            )?;
        }
    }
    Ok(code)
}

/// Calls `embed!` of src/embedded.rs for the messages of `carillon.v1`, except nested ones. It lets
/// a type of `carillon-codec` have such a message as a field.
fn embedded_messages(contract: &DescriptorPool) -> String {
    let calls = contract
        .all_messages()
        .filter(|message| {
            message.package_name() == "carillon.v1" && message.parent_message().is_none()
        })
        .map(|message| format!("embed!(crate::v1::{});", message.name()));
    Vec::from_iter(calls).join("\n")
}

/// Implements `ClientRequest` of src/requests.rs for all requests of `carillon.v1`.
fn request_impls(contract: &DescriptorPool) -> Result<String, fmt::Error> {
    let mut code = String::new();
    for message in contract.all_messages() {
        let name = message.name();
        if message.package_name() != "carillon.v1" || !name.ends_with("Request") {
            continue;
        }
        let value = match message.get_field_by_name("conversation_id") {
            Some(_) => "Some(&mut self.conversation_id)",
            None => "None",
        };
        writeln!(
            code,
            "impl ClientRequest for crate::v1::{name} {{
                fn conversation_id_mut(&mut self) -> Option<&mut String> {{ {value} }}
            }}"
        )?;
    }
    Ok(code)
}

/// Defines a macro with the methods of each service; src/methods.rs describes them.
fn method_macros(contract: &DescriptorPool) -> Result<String, fmt::Error> {
    let mut code = String::new();
    for service in contract.services() {
        let (mut unary, mut streaming) = (String::new(), String::new());
        for method in service.methods() {
            let list = match (method.is_client_streaming(), method.is_server_streaming()) {
                // It exchanges metadata, which a plain handler cannot.
                _ if method.name() == "Identify" => continue,
                (false, false) => &mut unary,
                (false, true) => &mut streaming,
                // The macros have no list for a stream of requests, such as `Connect` or `Raft`.
                (true, _) => continue,
            };
            writeln!(
                list,
                "{:?} {}({}) -> {};",
                method.name(),
                method.name().to_snake_case(),
                type_path(&method.input()),
                type_path(&method.output())
            )?;
        }
        writeln!(
            code,
            "/// Passes the methods of `{}` to a macro; see [`methods`](crate::methods).
            #[macro_export]
            macro_rules! {}_methods {{
                ($callback:ident) => {{
                    $callback! {{ unary {{ {unary} }} server_streaming {{ {streaming} }} }}
                }};
            }}",
            service.full_name(),
            service.name().to_snake_case()
        )?;
    }
    Ok(code)
}

/// The path of a message's type, in a macro.
fn type_path(message: &MessageDescriptor) -> String {
    // `carillon.v1` gives `v1`, and `carillon.admin.v1` gives `admin`, as src/lib.rs exports them.
    let module = message.package_name().split('.').nth(1).unwrap_or_default();
    format!("$crate::{module}::{}", message.name())
}
