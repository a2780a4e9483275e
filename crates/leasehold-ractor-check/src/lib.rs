//! Fails to compile if `ractor` has the feature `cluster` or `async-trait`, and `leasehold` does not.
//!
//! These features change ractor's traits for every crate of a build, and no crate can query the features of
//! another. The check is a crate of its own so that the build stops here, with one error that names the
//! remedy, before `leasehold` fails with dozens that do not.
//!
//! Both checks rely on the compiler preferring an inherent item, where one applies, to that of a trait.

#![allow(dead_code, reason = "only ever type-checked")]

/// Detects the feature `cluster`. Without `cluster`, every `Send + 'static` type is a message.
#[cfg(not(feature = "cluster"))]
mod cluster {
    struct Probe<T>(T);
    /// A type that is a message only through ractor's blanket impl, which `cluster` removes.
    struct Plain;

    impl<T: ractor::Message> Probe<T> {
        const IS_MESSAGE: bool = true;
    }

    trait Fallback {
        const IS_MESSAGE: bool = false;
    }
    impl<T> Fallback for Probe<T> {}

    const _: () = assert!(
        Probe::<Plain>::IS_MESSAGE,
        "ractor has its feature `cluster` in this build: enable the feature `cluster` of leasehold too"
    );
}

/// Detects the feature `async-trait`. With `async-trait`, the hooks of an actor return boxed futures.
#[cfg(not(feature = "async-trait"))]
mod async_trait {
    use ractor::{Actor, ActorRef};
    use std::pin::Pin;

    struct Probe<F>(F);
    struct BoxedFuture;
    struct UnboxedFuture;

    impl<F: ?Sized> Probe<Pin<Box<F>>> {
        fn kind(&self) -> BoxedFuture {
            BoxedFuture
        }
    }

    trait Fallback {
        fn kind(&self) -> UnboxedFuture {
            UnboxedFuture
        }
    }
    impl<F> Fallback for Probe<F> {}

    #[diagnostic::on_unimplemented(
        message = "ractor has its feature `async-trait` in this build: enable the feature `async-trait` \
                   of leasehold too"
    )]
    trait Unboxed {}
    impl Unboxed for UnboxedFuture {}

    /// Compiles only if `pre_start` returns an unboxed future, so that `kind` resolves to the fallback.
    fn check<A: Actor>(actor: &A, me: ActorRef<A::Msg>, arguments: A::Arguments) -> impl Unboxed {
        Probe(actor.pre_start(me, arguments)).kind()
    }
}
