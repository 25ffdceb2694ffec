//! The client API and the admin API, call by call, over raw gRPC. All tests of this executable
//! share one healthy cluster, and each test has its own users and conversations.

mod access;
mod admin;
mod annotations;
mod calls;
mod changes;
mod consent;
mod contacts;
mod content;
mod conversation_list;
mod devices;
mod fixtures;
mod frames;
mod groups;
mod ids;
mod inbox;
mod joining;
mod large_groups;
mod live_messages;
mod messages;
mod name_search;
mod pages;
mod per_user_state;
mod presence;
mod read_marks;
mod restrictions;
mod revisions;
mod rooms;
mod rows;
mod scheduled_messages;
mod settings;
mod standard_services;
mod stream;
mod support;
mod users;
mod watching;
