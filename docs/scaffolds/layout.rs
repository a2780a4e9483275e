// The example goes here.
Ok::<_, leasehold::BoxError>(())
