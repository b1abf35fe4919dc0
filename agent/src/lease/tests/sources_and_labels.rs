//! The source address of adverts, and address labels.

use super::*;

#[test]
fn adverts_come_from_the_configured_source_while_the_machine_has_it() {
    unshare(CloneFlags::CLONE_NEWNET).expect("these tests need root");
    for command in [
        "link set lo up",
        "link add eth0 type veth peer name peer0",
        "addr add 192.168.3.101/24 dev eth0",
        "addr add 192.168.3.201/24 dev eth0",
        "link set eth0 up",
        "link set peer0 arp off up",
    ] {
        ip_command(command);
    }
    // The other end of the link is on the same machine, so it must accept packets from local addresses.
    for (name, value) in
        [("peer0/accept_local", "1"), ("peer0/rp_filter", "0"), ("all/rp_filter", "0")]
    {
        std::fs::write(format!("/proc/sys/net/ipv4/conf/{name}"), value).unwrap();
    }
    let listener = VrrpSocket::open("peer0", if_nametoindex("peer0").unwrap(), None).unwrap();
    let wait_for_advert_from = |source: IpAddr| {
        wait_until(&format!("an advert from {source}"), || {
            let mut buffer = [0; 256];
            listener.receive(&mut buffer).unwrap().is_some_and(|packet| packet.source == source)
        });
    };
    let holder = Holder::start();
    let has_warning = || {
        holder
            .handle
            .status
            .borrow()
            .faults
            .iter()
            .any(|fault| fault.sentence.contains("`vrrp.sources`"))
    };
    let mut group = reference_vip();
    group.vrrp.sources = vec![ip(202), ip(201)];
    holder.elect_with_group(group);
    wait_for_advert_from(ip(201));
    assert!(!has_warning());

    ip_command("addr del 192.168.3.201/24 dev eth0");
    wait_until("the missing source is reported", has_warning);
    wait_for_advert_from(ip(101));
    assert!(vip_is_on_interface());

    ip_command("addr add 192.168.3.202/32 dev lo");
    wait_for_advert_from(ip(202));
    wait_until("the warning ends", || !has_warning());
    holder.stop();
}

#[test]
fn label_is_set_changed_restored_and_removed_while_the_vip_is_held() {
    let _neighbour = Neighbour::new();
    let holder = Holder::start();
    let labelled =
        |label: &str| Vip { labels: vec![(ip(100), label.to_owned())], ..reference_vip() };
    let wait_for_label = |label: &str| {
        wait_until(&format!("the VIP has the label {label}"), || {
            ip_command(&format!("-o -4 addr show dev eth0 label {label}"))
                .contains("192.168.3.100/32")
        });
    };
    holder.elect_with_group(labelled("eth0:1"));
    wait_for_label("eth0:1");

    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![labelled("web")]));
    wait_for_label("web");
    wait_until("a removal counts as drift again", || {
        holder.handle.status.borrow().is_removal_drift(ip(100))
    });
    ip_command("addr del 192.168.3.100/32 dev eth0");
    wait_for_label("web");

    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![reference_vip()]));
    wait_for_label("eth0");
    holder.handle.inputs.send_command(LeaseCommand::Vips(vec![labelled("eth0:2")]));
    wait_for_label("eth0:2");
    assert_eq!(*holder.handle.tenure.borrow(), Tenure::Holding { epoch: 1 });
    holder.stop();
    assert!(!vip_is_on_interface());
}
