//! Threads in imports and exports.

use anyhow::{Context as _, Result};
use carillon_client::{Api, BackendClient, Credentials, proto as v1, text};
use carillon_import_export::Omission;
use carillon_proto::json::from_value;
use serde_json::{Value, json};

use super::{Cluster, PATIENCE, group, left_out, messages, said, texts, users};
use crate::support::{lines, zipped};

/// Returns each message of a conversation with its replies, as `root: reply, reply`.
async fn outline(api: &Api, id: &str) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for message in messages(api, id).await? {
        let replies = texts(api, &format!("thread:{},{id}", message.seq)).await?;
        let words = &message.content().context("no content")?.text;
        all.push(format!("{words}: {}", replies.join(", ")));
    }
    Ok(all)
}

pub(super) async fn slack_threads_are_imported_once(cluster: &Cluster) -> Result<()> {
    let post = |at_s: u32, root_s: u32, words: &str| {
        json!({"type": "message", "user": "T1", "text": words, "ts": format!("{at_s}.000100"),
            "thread_ts": format!("{root_s}.000100")})
    };
    let pack = |posts: &[Value]| {
        let channels = json!([{"id": "C77", "name": "c", "members": ["T1"], "is_archived": true}]);
        let files = [
            ("channels.json", channels.to_string()),
            ("c/1970-01-01.json", json!(posts).to_string()),
        ];
        cluster.file("threads.zip", zipped(&files))
    };
    let import = |posts: &[Value]| cluster.import("slack", &pack(posts)?);
    let mut posts = vec![
        post(1, 1, "lunch?"),
        post(3, 1, "yes"),
        post(4, 2, "orphan"),
        post(5, 5, "bye"),
    ];
    posts[1]["reactions"] = json!([{"name": "+1", "users": ["T1"], "count": 1}]);
    posts[1]["edited"] = json!({"ts": "9.000000"});
    let api = cluster.api("T1")?;
    for new in [4, 0] {
        let report = import(&posts)?;
        let row = &report["conversations"][0];
        assert_eq!(row["new_messages"], new, "{report:#}");
        assert_eq!(row["threads"], 2, "{report:#}");
        assert_eq!(
            outline(&api, "C77").await?,
            ["lunch?: yes", "[missing message]: orphan", "bye: "]
        );
    }
    let roots = messages(&api, "C77").await?;
    let lunch = format!("thread:{},C77", roots[0].seq);
    let reply = messages(&api, &lunch).await?.remove(0);
    assert_eq!((reply.edited_at_ms, reply.reactions().len()), (9_000, 1));

    // A newer export has lost a root, and has new replies to old roots. Users write in the parent.
    api.send("C77", text("today")).await?;
    posts.remove(0);
    posts.extend([post(6, 1, "where?"), post(7, 5, "see you")]);
    let report = import(&posts)?;
    assert_eq!(report["conversations"][0]["new_messages"], 2, "{report:#}");
    let expected = [
        "lunch?: yes, where?",
        "[missing message]: orphan",
        "bye: see you",
        "today: ",
    ];
    assert_eq!(outline(&api, "C77").await?, expected);

    // A thread in which a user has written fails alone.
    api.send(lunch.as_str(), text("live")).await?;
    posts.extend([post(8, 1, "late"), post(9, 5, "later")]);
    let file = pack(&posts)?;
    let mut command = cluster.command(&["import", "--from", "slack"], &file);
    assert_eq!(command.output()?.status.code(), Some(1));
    let all = outline(&api, "C77").await?;
    assert_eq!(all[0], "lunch?: yes, where?, live");
    assert_eq!(all[2], "bye: see you, later");
    Ok(())
}

/// Release 0.4.0 imported replies into the parent, with a reference to their root.
pub(super) async fn flat_conversation_stays_flat(cluster: &Cluster) -> Result<()> {
    let import = |field: &str, count: usize| {
        let mut file = vec![group("flat", &users(2))];
        for number in 0..count {
            let mut line = said("flat", number, json!({"text": number.to_string()}));
            if number > 0 {
                line["message"][field] = "m0".into();
            }
            file.push(line);
        }
        cluster.import("jsonl", &cluster.file("flat.jsonl", lines(&file))?)
    };
    import("reply_to", 2)?;
    let api = cluster.api("u0")?;
    for _ in 0..2 {
        let report = import("root", 3)?;
        assert_eq!(left_out(&report, Omission::FlatConversation), 1);
        assert_eq!(outline(&api, "flat").await?, ["0: ", "1: ", "2: "]);
    }
    let all = messages(&api, "flat").await?;
    let reference = all[2].content().map(|content| content.reply_to_seq);
    assert_eq!(reference, Some(all[0].seq));
    Ok(())
}

pub(super) async fn threads_come_back(source: &Cluster, target: &Cluster) -> Result<()> {
    let (tia, tom) = (source.api("tia")?, source.api("tom")?);
    let kind = v1::ConversationKind::Channel;
    tia.create_conversation(kind, Some("daily".into()), "", &["tom"])
        .await?;
    for id in ["daily", "posts:tia"] {
        let update = json!({"conversation_id": id,
            "update": {"reply_permission": "GROUP_PERMISSION_EVERYONE"}});
        let update: v1::UpdateConversationRequest = from_value(update)?;
        tia.call(update).await?;
    }
    let update = json!({"conversation_id": "daily",
        "update": {"list_members_permission": "GROUP_PERMISSION_EVERYONE"}});
    let update: v1::UpdateConversationRequest = from_value(update)?;
    tia.call(update).await?;
    // The import leaves out this message, so the seqs of the roots change.
    let seq = tia.send("daily", text("typo")).await?.seq;
    tia.delete_message("daily", seq).await?;
    for words in ["kept", "regret"] {
        let seq = tia.send("daily", text(words)).await?.seq;
        let thread = format!("thread:{seq},daily");
        tom.send(thread.as_str(), text("first")).await?;
        tia.send(thread.as_str(), text("second")).await?;
        if words == "regret" {
            tia.delete_message("daily", seq).await?;
        }
    }
    // Tom does not follow Tia, and leaves the thread of his comment.
    tia.send("posts:tia", text("unrelated")).await?;
    let seq = tia.send("posts:tia", text("sunrise")).await?.seq;
    let thread = format!("thread:{seq},posts:tia");
    tom.send(thread.as_str(), text("nice")).await?;
    tom.remove_members(thread.as_str(), &["tom"]).await?;
    let repost = json!({"text": "look", "attachments": [{"fallback": "Repost",
        "repost": {"conversation_id": "posts:tia", "seq": seq}}]});
    tom.send("posts:tom", from_value(repost)?).await?;
    let addresses = std::slice::from_ref(&source.address);
    let backend = BackendClient::new(addresses, Credentials::default())?;
    let search = v1::SearchRequest {
        query: "nice from:tom".to_owned(),
        ..Default::default()
    };
    let indexed = async {
        while backend.call(search.clone()).await?.hits.is_empty() {}
        anyhow::Ok(())
    };
    tokio::time::timeout(PATIENCE, indexed).await??;

    let file = source.file("tom.jsonl", "")?;
    source.run(&["export", "--as", "tom", "--ignore-bans", "--to"], &file)?;
    let exported = std::fs::read_to_string(&file)?;
    assert_eq!(exported.matches("sunrise").count(), 1, "{exported}");
    let tom = target.api("tom")?;
    for _ in 0..2 {
        let report = target.import("jsonl", &file)?;
        assert_eq!(left_out(&report, Omission::Repost), 1, "{report:#}");
        assert_eq!(
            outline(&tom, "daily").await?,
            ["kept: first, second", "[deleted message]: first, second"]
        );
        assert_eq!(outline(&tom, "posts:tia").await?, ["sunrise: nice"]);
        assert_eq!(texts(&tom, "posts:tom").await?, ["look"]);
    }
    for id in ["daily", "posts:tia"] {
        let permission = tom.get_conversation(id).await?.reply_permission();
        assert_eq!(permission, v1::GroupPermission::Everyone, "{id}");
    }
    Ok(())
}
