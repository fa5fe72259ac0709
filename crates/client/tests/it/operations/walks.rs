//! Tests of `Client::walk`, which must give the same results on every server.
//!
//! Test tags: slow

use crate::operations::{connect, test_chroot};
use zabra_client::{Acl, Client, CreateMode, Perms, Walk};
use zabra_embedded::Server;

/// Returns the path of each node, marked with `!` if it was refused and with `.` if it is the last sibling.
async fn outline(mut walk: Walk) -> Vec<String> {
    let mut paths = Vec::new();
    while let Some(node) = walk.next().await.unwrap() {
        let marks = [(node.refused.is_some(), "!"), (node.is_last, ".")];
        paths.push(marks.iter().filter(|(is_set, _)| *is_set).fold(node.path, |path, (_, mark)| path + mark));
    }
    paths
}

pub(crate) async fn walk_agrees_with_single_reads(client: Client) {
    let password = Acl::new(Perms::ALL, "digest", "ann:lK75jTNcA+U9vtVEw5vB51mj/w4=");
    let acls = [
        vec![Acl::world(Perms::ALL)],
        vec![Acl::world(Perms::READ | Perms::CREATE), password.clone()],
        vec![Acl::world(Perms::ALL), password],
    ];
    // Pages end within `/bushy`, at `/wide`, and after the large values.
    let mut paths = vec!["/bushy".to_owned(), "/wide".to_owned()];
    for n in 0..70 {
        paths.push(format!("/bushy/{n}"));
        paths.extend((0..70).map(|leaf| format!("/bushy/{n}/{leaf}")));
    }
    paths.extend((0..4200).map(|n| format!("/wide/{n}")).chain(["/wide/7/below".to_owned()]));
    for (batch, paths) in paths.chunks(500).enumerate() {
        let create = |many: zabra_client::Transaction, (at, path): (usize, &String)| {
            many.create_with(path, path, CreateMode::Persistent, acls[(batch + at / 2) % 3].clone())
        };
        paths.iter().enumerate().fold(client.transaction(), create).commit().await.unwrap();
    }
    for n in 0..6 {
        paths.push(client.create(format!("/large-{n}"), vec![n; 1_000_000]).await.unwrap().path);
    }
    paths.extend([client.create("/null", "").null().await.unwrap().path, "/".to_owned()]);
    paths.sort_by(|one, other| one.split('/').cmp(other.split('/')));

    let mut walk = client.walk("/").with_data().with_acl();
    for paths in paths.chunks(200) {
        let send = |path| (path, client.get(path).or_null().send(), client.acl(path).send());
        for (path, data, acl) in paths.iter().map(send).collect::<Vec<_>>() {
            let (node, (data, stat)) = (walk.next().await.unwrap().unwrap(), data.await.unwrap());
            assert_eq!((&node.path, node.stat, &node.acl[..]), (path, Some(stat), &acl.await.unwrap().0[..]));
            assert!(node.data == data && walk.children().len() == stat.num_children as usize, "{path}");
        }
    }
    assert!(walk.next().await.unwrap().is_none());
    assert_eq!(outline(client.walk("/wide").children_max(2)).await, ["/wide.", "/wide/0", "/wide/1"]);
    assert_eq!(outline(client.walk("/wide").depth_max(1)).await.len(), 4201);

    // The names were read before the deletion.
    let mut walk = client.walk("/wide");
    walk.next().await.unwrap();
    client.delete("/wide/0").await.unwrap();
    assert_eq!(walk.next().await.unwrap().unwrap().path, "/wide/1");
}

pub(crate) async fn walk_leaves_out_what_is_below_an_unreadable_node(client: Client) {
    for path in ["/a/x/deep", "/a/y", "/b/secret", "/c"] {
        client.create(path, "data").parents().await.unwrap();
    }
    client.set_acl("/b", [Acl::world(Perms::ADMIN)]).await.unwrap();
    let all = ["/.", "/a", "/a/x", "/a/x/deep.", "/a/y.", "/b!", "/c."];
    assert_eq!(outline(client.walk("/").with_data().with_acl()).await, all);
    assert_eq!(outline(client.walk("/").depth_max(1)).await, ["/.", "/a", "/b!", "/c."]);
    assert_eq!(outline(client.walk("/").children_max(1)).await, all[..4]);
    assert_eq!(outline(client.walk("/b")).await, ["/b!."]);
    assert!(client.walk("/none").next().await.unwrap_err().is_no_node());
}

#[tokio::test]
async fn results_are_the_same_with_the_extensions_off() {
    let server = Server::builder().set("protocolExtensions", "false").start().await.unwrap();
    let client = connect(&server.connect_string()).await;
    walk_agrees_with_single_reads(test_chroot(&client, "a").await).await;
    walk_leaves_out_what_is_below_an_unreadable_node(test_chroot(&client, "b").await).await;
}
