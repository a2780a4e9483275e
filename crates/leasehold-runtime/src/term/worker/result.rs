//! Return types for code that runs under a lease.

/// A type-erased error returned by code that runs under a lease.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The return type of code that runs under a lease: `()`, or a `Result` whose error converts into
/// [`BoxError`], as `anyhow::Error` does.
///
/// If the compiler cannot infer the type of the error, name it: `Ok::<_, BoxError>(value)`.
#[diagnostic::on_unimplemented(
    message = "the work of a lease returns `()` or a `Result`, not `{Self}`",
    note = "return `Ok::<_, leasehold::BoxError>(value)` instead of the value",
    note = "where it never returns, say so: `async |term: Term| -> Result<(), BoxError> {{ … }}`"
)]
pub trait WorkResult: sealed::Sealed {
    /// The value that successful work returns.
    type Output;

    /// Converts the error to a [`BoxError`].
    #[doc(hidden)]
    fn into_result(self) -> Result<Self::Output, BoxError>;
}

impl WorkResult for () {
    type Output = ();

    fn into_result(self) -> Result<(), BoxError> {
        Ok(())
    }
}

// No further bounds: inside a spawned task, the compiler could not prove them for a `&'static str`.
impl<T, E: Into<BoxError>> WorkResult for Result<T, E> {
    type Output = T;

    fn into_result(self) -> Result<T, BoxError> {
        self.map_err(Into::into)
    }
}

mod sealed {
    #[expect(unnameable_types, reason = "nobody else implements it")]
    pub trait Sealed {}
    impl Sealed for () {}
    impl<T, E> Sealed for Result<T, E> {}
}
