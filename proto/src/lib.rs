//! The gRPC and on-disk formats of lvsmesh, their conversion to the types of `core` ([`convert`]), and the build
//! [`version`].

pub mod backup;
pub mod convert;
pub mod json;
pub mod version;

/// `lvsmesh.v1`: the public API.
#[allow(
    clippy::all,
    clippy::allow_attributes_without_reason,
    missing_debug_implementations,
    unreachable_pub,
    unused_qualifications,
    reason = "generated; which of these it trips changes with the generator"
)]
pub mod v1 {
    tonic::include_proto!("lvsmesh.v1");
}

/// Unstable: the agent-to-agent API and on-disk formats (`lvsmesh.internal.v1`), and typed status values.
pub mod internal {
    pub mod status;

    #[allow(
        clippy::all,
        clippy::allow_attributes_without_reason,
        missing_debug_implementations,
        unreachable_pub,
        unused_qualifications,
        reason = "generated; which of these it trips changes with the generator"
    )]
    pub mod v1 {
        tonic::include_proto!("lvsmesh.internal.v1");
    }
}

/// The compiled descriptor set of every `.proto` file.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Serializes an absent field as its type's default.
fn or_default<T, S>(field: &Option<T>, serializer: S) -> Result<S::Ok, S::Error>
where
    T: Clone + Default + serde::Serialize,
    S: serde::Serializer,
{
    field.clone().unwrap_or_default().serialize(serializer)
}
