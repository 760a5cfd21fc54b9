//! Table settings: deletion protection, tags and billing, and `UpdateTable`, which changes them.
//!
//! Billing settings have no effect. They are stored and reported because tools such as OpenTofu
//! would otherwise try to change them on every run.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{
    Table,
    tags::{Tag, Tags},
};
use crate::{
    Gateway,
    api::parse,
    error::{ApiError, INVALID, Result},
};

/// The settings of a table that do not affect its items.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Settings {
    /// Whether `DeleteTable` is refused.
    is_protected: bool,
    pub(super) tags: Tags,
    /// Whether the mode's tag is not listed, because nobody set it or somebody removed it. Since
    /// wire version 2.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_mode_unlisted: bool,
    /// `None` for the billing mode `PAY_PER_REQUEST`.
    provisioned: Option<Throughput>,
    warm: WarmThroughput,
    class: Option<TableClass>,
}

/// The settings in a `CreateTable` or `UpdateTable` request. Absent ones stay unchanged.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Changes {
    table_name: String,
    deletion_protection_enabled: Option<bool>,
    #[serde(default)]
    tags: Vec<Tag>,
    billing_mode: Option<BillingMode>,
    provisioned_throughput: Option<Throughput>,
    #[serde(default)]
    warm_throughput: WarmThroughput,
    table_class: Option<TableClass>,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum BillingMode {
    Provisioned,
    PayPerRequest,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Throughput {
    read_capacity_units: u64,
    write_capacity_units: u64,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct WarmThroughput {
    read_units_per_second: Option<u64>,
    write_units_per_second: Option<u64>,
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum TableClass {
    Standard,
    StandardInfrequentAccess,
}

/// The warm throughput that DynamoDB reports for a new table.
const DEFAULT_WARM_READS: u64 = 12_000;
const DEFAULT_WARM_WRITES: u64 = 4_000;

impl Settings {
    /// Returns the settings that a `CreateTable` request asks for.
    ///
    /// # Errors
    /// A setting is invalid, or two contradict each other.
    pub(crate) fn of_new_table(request: &Json) -> Result<Self> {
        let mut settings = Self::default();
        settings.apply(&parse(request.clone())?)?;
        Ok(settings)
    }

    fn apply(&mut self, changes: &Changes) -> Result<()> {
        self.is_protected = changes.deletion_protection_enabled.unwrap_or(self.is_protected);
        self.tags.insert(&changes.tags)?;
        self.provisioned = changes.provisioned(self.provisioned)?;
        let WarmThroughput { read_units_per_second: reads, write_units_per_second: writes } =
            changes.warm_throughput;
        self.warm.read_units_per_second = reads.or(self.warm.read_units_per_second);
        self.warm.write_units_per_second = writes.or(self.warm.write_units_per_second);
        self.class = changes.table_class.or(self.class);
        Ok(())
    }

    /// Adds the settings to a `TableDescription`.
    pub(super) fn describe(&self, table: &mut Json) {
        let mode = match self.provisioned {
            Some(_) => BillingMode::Provisioned,
            None => BillingMode::PayPerRequest,
        };
        table["DeletionProtectionEnabled"] = self.is_protected.into();
        table["BillingModeSummary"] = json!({ "BillingMode": mode });
        table["ProvisionedThroughput"] = json!(self.provisioned.unwrap_or_default());
        table["ProvisionedThroughput"]["NumberOfDecreasesToday"] = 0.into();
        // OpenTofu polls until this status is ACTIVE.
        table["WarmThroughput"] = json!({
            "Status": "ACTIVE",
            "ReadUnitsPerSecond": self.warm.read_units_per_second.unwrap_or(DEFAULT_WARM_READS),
            "WriteUnitsPerSecond": self.warm.write_units_per_second.unwrap_or(DEFAULT_WARM_WRITES),
        });
        if let Some(class) = self.class {
            table["TableClassSummary"] = json!({ "TableClass": class });
        }
    }
}

impl Changes {
    /// Returns the provisioned throughput after the change, given the one before it.
    fn provisioned(&self, before: Option<Throughput>) -> Result<Option<Throughput>> {
        // Some tools send zeros with PAY_PER_REQUEST.
        let wanted = self.provisioned_throughput.filter(|units| *units != Throughput::default());
        let why = match (self.billing_mode, wanted) {
            (Some(BillingMode::PayPerRequest), None) => return Ok(None),
            (Some(BillingMode::PayPerRequest), Some(_)) => {
                "ProvisionedThroughput cannot be specified when BillingMode is PAY_PER_REQUEST"
            }
            (Some(BillingMode::Provisioned), None) if before.is_none() => {
                "ProvisionedThroughput must be specified when BillingMode is PROVISIONED"
            }
            (Some(BillingMode::Provisioned) | None, _) => return Ok(wanted.or(before)),
        };
        Err(ApiError::invalid(format!("{INVALID} {why}")))
    }
}

impl Table {
    /// Checks deletion protection. Call it inside the agreed change that deletes the table, so that
    /// a concurrent `UpdateTable` is ordered before or after the deletion.
    ///
    /// # Errors
    /// The table is protected.
    pub(crate) fn check_deletable(&self) -> Result<()> {
        if !self.settings.is_protected {
            return Ok(());
        }
        Err(ApiError::invalid(format!(
            "Table {} is protected against deletion; first call UpdateTable with \
             DeletionProtectionEnabled set to false",
            self.name
        )))
    }
}

impl Gateway {
    /// Serves `UpdateTable`.
    pub(crate) async fn update_table(&self, request: Json) -> Result<Json> {
        let field_count = request.as_object().map_or(0, |fields| fields.len());
        let changes: Changes = parse(request)?;
        if field_count == 1 {
            return Err(ApiError::invalid(
                "UpdateTable needs at least one of DeletionProtectionEnabled, BillingMode, \
                 ProvisionedThroughput, WarmThroughput and TableClass",
            ));
        }
        let apply = |table: &mut Table| table.settings.apply(&changes);
        let table = self.change_table(&changes.table_name, apply).await?;
        Ok(json!({ "TableDescription": self.describe(&table) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates a table with the first settings, applies the others, and describes the result.
    fn described(requests: &[Json]) -> Result<Json> {
        let mut settings = Settings::default();
        for request in requests {
            let mut request = request.clone();
            request["TableName"] = "Products".into();
            settings.apply(&parse(request)?)?;
        }
        let mut description = json!({});
        settings.describe(&mut description);
        Ok(description)
    }

    fn throughput(units: u64) -> Json {
        json!({ "ReadCapacityUnits": units, "WriteCapacityUnits": units })
    }

    #[test]
    fn update_keeps_the_settings_that_it_does_not_name() {
        let created = json!({
            "DeletionProtectionEnabled": true,
            "ProvisionedThroughput": throughput(5),
            "WarmThroughput": { "ReadUnitsPerSecond": 20_000 },
        });
        let updated = json!({
            "TableClass": "STANDARD_INFREQUENT_ACCESS",
            "WarmThroughput": { "WriteUnitsPerSecond": 5_000 },
        });
        let table = described(&[created, updated]).expect("valid settings");
        assert_eq!(table["DeletionProtectionEnabled"], true);
        assert_eq!(table["BillingModeSummary"]["BillingMode"], "PROVISIONED");
        assert_eq!(table["ProvisionedThroughput"]["ReadCapacityUnits"], 5);
        assert_eq!(table["TableClassSummary"]["TableClass"], "STANDARD_INFREQUENT_ACCESS");
        assert_eq!(table["WarmThroughput"]["ReadUnitsPerSecond"], 20_000);
        assert_eq!(table["WarmThroughput"]["WriteUnitsPerSecond"], 5_000);
    }

    #[test]
    fn billing_mode_and_throughput_must_agree() {
        let billing = |mode: &str, units: u64| {
            let throughput = throughput(units);
            json!({ "BillingMode": mode, "ProvisionedThroughput": throughput })
        };
        let table = described(&[billing("PROVISIONED", 5), billing("PAY_PER_REQUEST", 0)]);
        let table = table.expect("zeros mean no throughput");
        assert_eq!(table["BillingModeSummary"]["BillingMode"], "PAY_PER_REQUEST");
        assert_eq!(table["ProvisionedThroughput"]["ReadCapacityUnits"], 0);
        for invalid in [billing("PROVISIONED", 0), billing("PAY_PER_REQUEST", 5)] {
            let error = described(&[invalid]).expect_err("they contradict each other");
            assert!(error.message.contains("BillingMode"), "{error}");
        }
    }
}
