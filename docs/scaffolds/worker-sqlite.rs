use leasehold::BoxError;
// The example goes here.
