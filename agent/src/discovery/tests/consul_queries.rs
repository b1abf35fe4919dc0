//! Tests the load that pools put on a Consul agent.

use lvsmesh_core::model::ConsulSource;
use serde_json::json;

use super::*;

/// The requests that a mock Consul has received.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    reads: usize,
    open: usize,
    most_open: usize,
}

/// Starts a Consul whose service never changes, and whose streaming backend has a higher index than its reads.
async fn start_consul() -> (ConsulSource, watch::Receiver<Load>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (load, receiver) = watch::channel(Load::default());
    let list = move |uri: axum::http::Uri| async move {
        let is_read = !uri.to_string().contains("index=");
        load.send_modify(|it| {
            it.reads += usize::from(is_read);
            it.open += 1;
            it.most_open = it.most_open.max(it.open);
        });
        let blocks = uri.to_string().contains("index=9");
        sleep(Duration::from_millis(if blocks { 5_000 } else { 50 })).await;
        load.send_modify(|it| it.open -= 1);
        let instance =
            json!({ "Node": { "Address": "10.0.0.1" }, "Service": { "ID": "web", "Port": 80 } });
        ([("x-consul-index", if is_read { "7" } else { "9" })], json!([instance]).to_string())
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(list)).into_future());
    let source = ConsulSource {
        service: "web".to_owned(),
        url,
        datacenter: None,
        tags: Vec::new(),
        token_file: None,
        verify: true,
        tls: Default::default(),
    };
    (source, receiver)
}

fn start_pools(source: &ConsulSource, count: usize) -> JoinSet<()> {
    let (secrets, connections) = (Secrets::below("/".as_ref()), ConsulConnections::default());
    let follow = |mut pool: Consul| async move {
        while pool.snapshot().await.is_ok() {
            pool.wait_until_due().await;
        }
    };
    (0..count).map(|_| follow(Consul::new(source, &secrets, &connections))).collect()
}

#[tokio::test]
async fn pools_beyond_the_first_hundred_poll() {
    let (source, mut load) = start_consul().await;
    let mut pools = start_pools(&source, 210);
    let all_have_polled = load.wait_for(|it| it.reads >= 210 + 110);
    let load = *timeout(Duration::from_secs(60), all_have_polled).await.unwrap().unwrap();
    assert!((100..=132).contains(&load.most_open), "{load:?}");
    assert!(pools.try_join_next().is_none(), "a pool has failed");
}

#[tokio::test]
async fn other_index_of_the_streaming_backend_causes_no_reads() {
    let (source, mut load) = start_consul().await;
    let _pool = start_pools(&source, 1);
    timeout(Duration::from_secs(20), load.wait_for(|it| it.reads == 1)).await.unwrap().unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(load.borrow().reads, 1);
}
