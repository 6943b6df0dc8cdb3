//! The routes that are the same for sinks and webhooks.

/// Defines `routes`, with the handlers that list, show and delete destinations and that handle their
/// rejections. The module of each kind supplies `KIND`, `show`, `create` and `update`.
///
/// This is a macro because each route needs a description of its own in the OpenAPI document.
macro_rules! common_routes {
    (
        $noun:literal receives $items:literal,
        shown as $row:ident in $page:ident.$rows:ident,
        changed by $roles:ident
    ) => {
        pub(super) fn routes() -> Routes {
            let reading = Routes::new()
                .routes(routes!(list))
                .routes(routes!(get))
                .routes(routes!(list_rejected));
            let changing = Routes::new()
                .routes(routes!(create))
                .routes(routes!(update, delete))
                .routes(routes!(retry))
                .routes(routes!(discard));
            only(roles::READING, reading).merge(only(roles::$roles, changing))
        }

        #[utoipa::path(get, path = concat!("/admin/v1/", $noun, "s"), tag = concat!($noun, "s"),
            summary = concat!("List ", $noun, "s"),
            params(super::Page),
            responses((status = 200, description = concat!("A page of ", $noun, "s."), body = $page)))]
        async fn list(
            State(state): State<Arc<AdminState>>,
            Query(page): Query<super::Page>,
        ) -> Result<Json<$page>, Problem> {
            let ($rows, next) = super::list(&state, KIND, &page, show)?;
            Ok(Json($page { $rows, next }))
        }

        #[utoipa::path(get, path = concat!("/admin/v1/", $noun, "s/{id}"), tag = concat!($noun, "s"),
            summary = concat!("Get a ", $noun, ", with its lag and its last error"),
            params(("id" = String, Path, description = concat!("The ", $noun, "'s id."))),
            responses((status = 200, description = concat!("The ", $noun, "."), body = $row)))]
        async fn get(
            State(state): State<Arc<AdminState>>,
            Path(id): Path<String>,
        ) -> Result<Json<$row>, Problem> {
            super::find(&state, &destination_id(KIND, &id)?, show).await.map(Json)
        }

        #[utoipa::path(get, path = concat!("/admin/v1/", $noun, "s/{id}/rejected"), tag = concat!($noun, "s"),
            summary = concat!("List the ", $items, " that a ", $noun, " has rejected"),
            params(("id" = String, Path, description = concat!("The ", $noun, "'s id.")), super::RejectedPage),
            responses((status = 200, description = concat!("A page of ", $items, "."), body = RejectedDeliveryList)))]
        async fn list_rejected(
            State(state): State<Arc<AdminState>>,
            Path(id): Path<String>,
            Query(page): Query<super::RejectedPage>,
        ) -> Result<Json<RejectedDeliveryList>, Problem> {
            super::list_rejected(&state, &destination_id(KIND, &id)?, &page).await
        }

        common_routes!(@change delete: delete $noun "", [Option<DeleteDestination>], delete(),
            "Delete a ", $noun, ", with the ", $items, " that it has not received");
        common_routes!(@change retry: post $noun "/retry", [SelectRejected],
            change_rejected(DestinationAction::Retry), "Send rejected ", $items, " again");
        common_routes!(@change discard: post $noun "/discard", [SelectRejected],
            change_rejected(DestinationAction::Discard), "Give up on rejected ", $items);
    };
    // A handler that passes its request to the function `$shared`.
    (
        @change $name:ident: $method:ident $noun:literal $suffix:literal, [$($body:tt)+],
        $shared:ident($($action:expr)?), $($summary:literal),+
    ) => {
        #[utoipa::path($method, path = concat!("/admin/v1/", $noun, "s/{id}", $suffix), tag = concat!($noun, "s"),
            summary = concat!($($summary),+),
            params(("id" = String, Path, description = concat!("The ", $noun, "'s id."))),
            request_body = $($body)+,
            responses((status = 200, description = "The change was made.", body = DestinationChanged)))]
        async fn $name(
            State(state): State<Arc<AdminState>>,
            Extension(caller): Extension<Caller>,
            Path(id): Path<String>,
            headers: HeaderMap,
            body: Body,
        ) -> Result<Changed, Problem> {
            let id = destination_id(KIND, &id)?;
            super::$shared(&state, (&caller, &headers), &id, body $(, $action)?).await
        }
    };
}
pub(super) use common_routes;
