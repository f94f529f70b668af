//! Encodes health profiles (distributions of feature values) for the object store. From format level 4 on (the
//! cluster-wide version of stored data), the profiles are followed by extra statistics for texts and vectors. A
//! record's *kind*, its type tag, shows which of the two layouts it has.

use featuregrid_protocol::codec::{self, CodecError, StoredRecord};
use featuregrid_protocol::format_level::FormatLevel;
use serde::{Deserialize, Serialize};

use super::{FeatureProfile, HourProfiles, ProfileDetails, ReferenceProfiles};

pub trait ProfileRecord: StoredRecord + Clone {
    const KIND_WITH_DETAILS: u16;

    fn profiles(&mut self) -> impl Iterator<Item = &mut FeatureProfile>;

    /// Encodes the record for `level`. Returns `None` if the record is too large for one object.
    fn encode(&self, level: FormatLevel) -> Option<Vec<u8>> {
        if level < FormatLevel::HEALTH_DETAILS {
            return codec::encode(self).ok();
        }

        // A profile's own serialization skips `details`, so they are written as a separate list.
        let mut record = self.clone();
        let details = record.profiles().map(|profile| std::mem::take(&mut profile.details)).collect();
        codec::encode(&DetailedRecord { record, details }).ok()
    }

    /// # Errors
    /// Fails if the bytes are not a record of this type at any format level.
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let DetailedRecord::<Self> { mut record, details } = match codec::decode(bytes) {
            // The older layout, without details.
            Err(CodecError::Kind { .. }) => return codec::decode(bytes),
            decoded => decoded?,
        };
        for (profile, details) in record.profiles().zip(details) {
            profile.details = details;
        }
        Ok(record)
    }
}

#[derive(Serialize, Deserialize)]
struct DetailedRecord<T> {
    record: T,
    /// The details of each profile, in the order of [`ProfileRecord::profiles`].
    details: Vec<ProfileDetails>,
}

impl<T: ProfileRecord> StoredRecord for DetailedRecord<T> {
    const KIND: u16 = T::KIND_WITH_DETAILS;
    const VERSION: u16 = 1;
    const NAME: &'static str = T::NAME;
}

impl StoredRecord for HourProfiles {
    const KIND: u16 = 46;
    const VERSION: u16 = 1;
    const NAME: &'static str = "health profiles";
}

impl ProfileRecord for HourProfiles {
    const KIND_WITH_DETAILS: u16 = 62;

    fn profiles(&mut self) -> impl Iterator<Item = &mut FeatureProfile> {
        self.0.values_mut()
    }
}

impl StoredRecord for ReferenceProfiles {
    const KIND: u16 = 47;
    const VERSION: u16 = 1;
    const NAME: &'static str = "health reference";
}

impl ProfileRecord for ReferenceProfiles {
    const KIND_WITH_DETAILS: u16 = 63;

    fn profiles(&mut self) -> impl Iterator<Item = &mut FeatureProfile> {
        self.features.values_mut().map(|(_, profile)| profile)
    }
}
