//! The faults that a node finds on itself.
//!
//! A fault is identified by its kind and its subjects. Its sentence is only for people: it is written where the fault
//! is found, with [`node_fault!`](crate::node_fault!), and may be reworded freely.

use std::fmt;

use crate::model::keyword_enum;

/// A fault of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeFault {
    /// One line for operators.
    pub sentence: String,
    pub id: FaultId,
}

/// Identifies a fault. Nodes with equal IDs have the same fault, and `lvsctl status` reports them together.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FaultId {
    pub kind: FaultKind,
    /// What the fault is about, such as a VIP group and its interface. If the fault passes on the error of a subsystem
    /// or of the kernel, that error is the last subject.
    pub subjects: Vec<String>,
}

keyword_enum! {
    /// What is wrong with a node. The names travel between agents, so they must not change.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum FaultKind {
        /// The fault has arrived without a kind: in a datagram, or from another release.
        #[default]
        Unclassified = "unclassified",

        // The node's place in the fleet.
        NotMember = "not-member",
        NotDirector = "not-director",
        NotInDirectors = "not-in-directors",
        Stopping = "stopping",
        Drained = "drained",
        /// The subject is the ID of the fault that would affect the node only as the holder.
        NotReady = "not-ready",
        UnknownSet = "unknown-set",
        PartialHolder = "partial-holder",
        InterimHolder = "interim-holder",
        Cloned = "cloned",
        DuplicateName = "duplicate-name",
        CertificateExpiry = "certificate-expiry",

        // The Raft log.
        LogError = "log-error",
        LogUnwritable = "log-unwritable",
        LogLagging = "log-lagging",
        LogOutdated = "log-outdated",
        Uncommitted = "uncommitted",
        Forked = "forked",
        Diverged = "diverged",
        AwaitingConsent = "awaiting-consent",
        RestoredDisk = "restored-disk",
        RevertedRevision = "reverted-revision",

        // Links to other machines.
        LeaseExpiring = "lease-expiring",
        LossyLink = "lossy-link",
        BrokenPath = "broken-path",
        OnSparePaths = "on-spare-paths",
        CutOffFromRealServers = "cut-off-from-real-servers",
        BgpSessionDown = "bgp-session-down",
        BgpSessionsUnknown = "bgp-sessions-unknown",

        // A VIP group, which is the first subject.
        InterfaceMissing = "interface-missing",
        InterfaceDown = "interface-down",
        InterfaceUnusable = "interface-unusable",
        NoCarrier = "no-carrier",
        NoMacAddress = "no-mac-address",
        NoSourceAddress = "no-source-address",
        AddressLookupFailed = "address-lookup-failed",
        NoUplink = "no-uplink",
        NoMemberAnswers = "no-member-answers",
        CutOffFromMembers = "cut-off-from-members",
        LocalConflict = "local-conflict",
        AddressRejected = "address-rejected",
        AddressUnserved = "address-unserved",
        AddressInUse = "address-in-use",
        Stranger = "stranger",
        NetworkAnswersAll = "network-answers-all",
        GroupOperationFailed = "group-operation-failed",
        PrefixNotKept = "prefix-not-kept",
        VirtualMacFailed = "virtual-mac-failed",
        VirtualMacInUse = "virtual-mac-in-use",
        AdvertLinkUnusable = "advert-link-unusable",
        AdvertsMissing = "adverts-missing",
        AdvertSourceUnlisted = "advert-source-unlisted",
        AdvertsWithoutRecipient = "adverts-without-recipient",
        AdvertMismatch = "advert-mismatch",
        AdvertsIgnored = "adverts-ignored",
        SharedVrid = "shared-vrid",
        ForeignMaster = "foreign-master",
        Contesting = "contesting",
        AwaitingArbiter = "awaiting-arbiter",
        Learning = "learning",

        /// No group of a failover set can be claimed. The subjects are the IDs of the groups' faults.
        NoGroupClaimable = "no-group-claimable",

        // The kernel.
        KernelNotRead = "kernel-not-read",
        KernelError = "kernel-error",
        KernelChangeWithheld = "kernel-change-withheld",
        KernelWarning = "kernel-warning",
        IpvsMissing = "ipvs-missing",
        ModuleMissing = "module-missing",
        ServiceRefused = "service-refused",
        ArpNotSuppressed = "arp-not-suppressed",
        ForwardingLoop = "forwarding-loop",
        SyncPaused = "sync-paused",
        PoolOutgrowsHash = "pool-outgrows-hash",
        FirewallDrops = "firewall-drops",
        ConntrackFull = "conntrack-full",
        NoListener = "no-listener",
        OtherAgent = "other-agent",

        // Tracked items and scripts.
        /// A tracked item, or a notify script that counts as one, fails. The first subject is its name.
        TrackedItem = "tracked-item",
        TrackedItemPending = "tracked-item-pending",
        LowerWeights = "lower-weights",
        StillBlocking = "still-blocking",
        BlockingFailed = "blocking-failed",
        ScriptCannotRun = "script-cannot-run",

        // `agent.toml` and the files that the document names.
        ConfigNotApplied = "config-not-applied",
        ConfigDiffers = "config-differs",
        UnknownTrackedSet = "unknown-tracked-set",
        ListenerFailed = "listener-failed",
        FileMissing = "file-missing",
        DiffersFromHolder = "differs-from-holder",

        // Outside systems.
        CheckCannotRun = "check-cannot-run",
        DiscoveryEntriesIgnored = "discovery-entries-ignored",
        NotificationFailed = "notification-failed",
        PublishingFailed = "publishing-failed",
    }
}

/// Creates a [`NodeFault`] from its kind, its subjects, and the format of its sentence.
///
/// List as subjects all values that tell the fault from another of its kind.
///
/// ```
/// let (group, interface) = ("web", "eth0");
/// lvsmesh_core::node_fault!(NoCarrier(group, interface), "vips/{group}: {interface} has no carrier");
/// ```
#[macro_export]
macro_rules! node_fault {
    ($kind:ident $(($($subject:expr),+))?, $($format:tt)+) => {
        $crate::node_fault::NodeFault {
            sentence: format!($($format)+),
            id: $crate::node_fault::FaultId {
                kind: $crate::node_fault::FaultKind::$kind,
                subjects: vec![$($($subject.to_string()),+)?],
            },
        }
    };
}

impl NodeFault {
    /// Creates a fault that only passes on the `error` of a subsystem.
    #[must_use]
    pub fn from_error(kind: FaultKind, error: impl Into<String>) -> Self {
        let sentence = error.into();
        Self { id: FaultId { kind, subjects: vec![sentence.clone()] }, sentence }
    }

    /// Creates a fault of which only the sentence has arrived.
    #[must_use]
    pub fn unclassified(sentence: impl Into<String>) -> Self {
        Self::from_error(FaultKind::Unclassified, sentence)
    }

    /// Returns the name of the tracked item that fails, if that is the fault.
    #[must_use]
    pub fn tracked_item(&self) -> Option<&str> {
        let name = self.id.subjects.first().map(String::as_str);
        name.filter(|_| self.id.kind == FaultKind::TrackedItem)
    }

    /// Whether this is the fault `other`, or sums up several faults that include it.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.id == other.id
            || (self.id.kind == FaultKind::NoGroupClaimable
                && self.id.subjects.contains(&other.id.to_string()))
    }
}

impl fmt::Display for NodeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

impl fmt::Display for FaultId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}({})", self.kind.name(), self.subjects.join(", "))
    }
}

/// Returns the sentence of each fault.
pub fn sentences<'a>(faults: impl IntoIterator<Item = &'a NodeFault>) -> Vec<String> {
    faults.into_iter().map(|fault| fault.sentence.clone()).collect()
}
