//! Amazon's FIPS and dual-stack endpoints, of S3 and of the services that issue credentials.

use aws_config::provider_config::ProviderConfig;

/// Which kind of Amazon's endpoints the AWS settings ask for.
#[derive(Clone, Copy)]
pub(super) struct Variant {
    pub(super) is_fips: bool,
    pub(super) is_dual_stack: bool,
}

impl Variant {
    /// Returns the URL of a bucket, or `None` if `object_store` finds it by itself.
    pub(super) fn s3_endpoint(self, bucket: &str, region: &str) -> Option<String> {
        let service = match (self.is_fips, self.is_dual_stack) {
            (false, false) => return None,
            (true, false) => "s3-fips",
            (false, true) => "s3.dualstack",
            (true, true) => "s3-fips.dualstack",
        };
        Some(format!("https://{bucket}.{service}.{region}.amazonaws.com"))
    }

    /// Returns the URL at which `object_store` exchanges a web identity, or `None` for the regular one.
    pub(super) fn sts_endpoint(self, region: &str) -> Option<String> {
        match (self.is_fips, self.is_dual_stack) {
            (false, false) => None,
            // The regular endpoints of GovCloud are those for FIPS too.
            (true, false) if region.starts_with("us-gov-") => None,
            (true, false) => Some(format!("https://sts-fips.{region}.amazonaws.com")),
            (false, true) => Some(format!("https://sts.{region}.api.aws")),
            (true, true) => Some(format!("https://sts-fips.{region}.api.aws")),
        }
    }

    /// Makes `aws-config` use these endpoints for the roles and the single sign-on of a profile.
    pub(super) fn configure(self, config: ProviderConfig) -> ProviderConfig {
        config.with_use_fips(Some(self.is_fips)).with_use_dual_stack(Some(self.is_dual_stack))
    }
}

#[test]
fn the_endpoints_of_sts_are_those_of_the_sdk() {
    for (is_fips, is_dual_stack, region, endpoint) in [
        (false, false, "us-east-1", None),
        (true, false, "us-east-1", Some("https://sts-fips.us-east-1.amazonaws.com")),
        (false, true, "us-east-1", Some("https://sts.us-east-1.api.aws")),
        (true, false, "us-gov-east-1", None),
        (true, true, "us-gov-east-1", Some("https://sts-fips.us-gov-east-1.api.aws")),
    ] {
        assert_eq!(Variant { is_fips, is_dual_stack }.sts_endpoint(region).as_deref(), endpoint);
    }
}
