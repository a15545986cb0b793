//! Tests a server through d-engine's Rust client, which speaks the native client protocol.
//! On failure, it prints the reason and exits with status 1.
//!
//!     d-engine-peer HOST:PORT

use std::future::Future;
use std::time::Duration;

use d_engine_client::protocol::{ReadConsistencyPolicy, WatchEventType, WatchResponse};
use d_engine_client::{Client, ClientApi};

const WAIT: Duration = Duration::from_secs(15);

type Failure = Box<dyn std::error::Error>;

fn check(holds: bool, text: &str) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(text.into()) }
}

/// Returns the next message of a stream.
async fn next<T, E: std::error::Error + 'static>(message: impl Future<Output = Result<Option<T>, E>>) -> Result<T, Failure> {
    let came = tokio::time::timeout(WAIT, message).await.map_err(|_| "nothing came")??;
    came.ok_or_else(|| "the stream has ended".into())
}

fn is_event(event: &WatchResponse, kind: WatchEventType, key: &str, value: &str) -> bool {
    event.event_type == kind as i32 && event.key == key && event.value == value && event.revision > 0
}

async fn keys(client: &Client) -> Result<(), Failure> {
    client.put("a", "1").await?;
    client.put("b", "2").await?;
    check(client.get("a").await?.is_some_and(|value| value == "1"), "get")?;
    check(client.get("none").await?.is_none(), "a key that is not there")?;
    let several = client.get_multi(&["b".into(), "none".into(), "a".into()]).await?;
    check(several == [Some("2".into()), None, Some("1".into())], "several keys")?;
    for policy in [ReadConsistencyPolicy::LinearizableRead, ReadConsistencyPolicy::LeaseRead, ReadConsistencyPolicy::EventualConsistency] {
        let found = client.get_with_policy("a", Some(policy)).await?;
        check(found.is_some_and(|entry| entry.value == "1"), "get with a policy")?;
    }
    check(client.compare_and_swap("a", Some("1"), "3").await?, "compare and swap")?;
    check(!client.compare_and_swap("a", Some("1"), "4").await?, "compare and swap of another value")?;
    check(client.compare_and_swap("new", None::<&str>, "5").await?, "compare and swap of a key that is not there")?;
    client.put("/scanned/1", "x").await?;
    client.put("/scanned/2", "y").await?;
    let scanned = client.scan_prefix("/scanned/").await?;
    check(scanned.entries == [("/scanned/1".into(), "x".into()), ("/scanned/2".into(), "y".into())], "scan")?;
    client.delete("b").await?;
    check(client.get("b").await?.is_none(), "delete")
}

/// The client waits for the response headers, so a watch is registered before its first event.
async fn watches(client: &Client) -> Result<(), Failure> {
    let mut one = client.watch("watched").await?;
    let mut below = client.watch_prefix("/watched/").await?;
    client.put("watched", "1").await?;
    client.put("/watched/key", "2").await?;
    client.delete("watched").await?;
    check(is_event(&next(one.message()).await?, WatchEventType::Put, "watched", "1"), "put of the watched key")?;
    check(is_event(&next(one.message()).await?, WatchEventType::Delete, "watched", ""), "deletion of the watched key")?;
    check(is_event(&next(below.message()).await?, WatchEventType::Put, "/watched/key", "2"), "put below the watched prefix")?;
    client.put_with_ttl("watched", "3", 1).await?;
    check(is_event(&next(one.message()).await?, WatchEventType::Put, "watched", "3"), "put of a key that ends")?;
    check(is_event(&next(one.message()).await?, WatchEventType::Delete, "watched", ""), "end of that key")
}

async fn members(client: &Client) -> Result<(), Failure> {
    let members = client.list_members().await?;
    check(members.len() == 1 && client.get_leader_id().await? == Some(members[0].id), "members")?;
    let mut changes = client.watch_membership().await?;
    check(next(changes.message()).await?.members == [members[0].id], "watched members")
}

async fn run(address: &str) -> Result<(), Failure> {
    let client = Client::builder(vec![format!("http://{address}")]).build().await?;
    keys(&client).await?;
    watches(&client).await?;
    members(&client).await
}

#[tokio::main]
async fn main() {
    let address = std::env::args().nth(1).expect("HOST:PORT");
    if let Err(failure) = run(&address).await {
        println!("{failure}");
        std::process::exit(1);
    }
    println!("ok");
}
