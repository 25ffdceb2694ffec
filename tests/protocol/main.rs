//! The client API and the admin API, call by call, over raw gRPC. All tests of this executable
//! share one healthy cluster, and each test has its own users and conversations.

#![expect(clippy::too_many_lines, reason = "a scenario reads from top to bottom")]

mod access;
mod addressed;
mod admin;
mod annotations;
mod calls;
mod changes;
mod consent;
mod contacts;
mod content;
mod conversation_list;
mod devices;
mod feeds;
mod files;
mod fixtures;
mod forwards;
mod frames;
mod group_rules;
mod groups;
mod idempotency;
mod ids;
mod inbox;
mod inspection;
mod joining;
mod large_groups;
mod live_messages;
mod load;
mod messages;
mod moderation;
mod name_search;
mod pages;
mod partials;
mod per_user_state;
mod presence;
mod previews;
mod push_requests;
mod reach;
mod read_marks;
mod recent_errors;
mod restrictions;
mod revisions;
mod rooms;
mod rows;
mod scheduled_messages;
mod settings;
mod standard_services;
mod stream;
mod support;
mod threads;
mod users;
mod visibility;
mod watching;
mod webhook_receiver;
