//! Lets a request be awaited.

/// Implements [`IntoFuture`] for requests that have a method `send`.
macro_rules! send_when_awaited {
    ($($request:ty => $response:ty),*) => {$(
        impl IntoFuture for $request {
            type Output = Result<$response, Error>;
            type IntoFuture = futures_util::future::BoxFuture<'static, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.send())
            }
        }
    )*};
}

pub(super) use send_when_awaited;
