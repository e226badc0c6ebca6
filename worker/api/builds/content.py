"""Serves the content transfer (common/protocol/content_transfer.py). Its build endpoint is in build.py."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from aiohttp import web

from common.api import http
from common.auth import caller
from common.auth.caller import DEPLOY
from common.errors import Forbidden, InvalidArgument
from common.protocol.content_transfer import FILES_FROM_CONTENT_PATH, MISSING_CONTENT_PATH, RECOVER_CONTENT_PATH
from common.responses.project_files import MissingContentJson
from common.text.image_reference import parse_reference
from worker.api.access.deploy_images import DeployRoleImageAccess
from worker.api.project_files import authorize_stack
from worker.api.projects.files import ProjectFileStore
from worker.api.transport.uploads import stream_request_body
from worker.builder.builder import LocalImageBuilder
from worker.builder.content import TreeReceiver


def routes(builder: LocalImageBuilder, files: ProjectFileStore, access: DeployRoleImageAccess) -> list[web.RouteDef]:
    async def find_missing(request: web.Request, receiver: TreeReceiver) -> web.Response:
        response: MissingContentJson = {"Missing": await receiver.find_missing(stream_request_body(request))}
        return http.json_response(response)

    async def recover(request: web.Request, receiver: TreeReceiver) -> web.Response:
        image = parse_reference(request.query.get("image", "")).with_default_tag()
        if not files.distribution.is_cluster_registry(image.domain):
            raise InvalidArgument(f"cannot take content from {image}: name an image of the built-in registry")
        await access.check_image_name(str(image))

        images = [str(image)]
        if receiver.stack and (service := request.query.get("stages")):
            images += await builder.stage_images(receiver.stack, service).find()
        for name in images:
            await files.pull_if_missing(parse_reference(name))
        response: MissingContentJson = {"Missing": await receiver.recover(images, stream_request_body(request))}
        return http.json_response(response)

    async def store_files(request: web.Request, receiver: TreeReceiver) -> web.Response:
        if not receiver.stack:
            raise InvalidArgument("missing required parameter 'stack'")
        reference = files.image_reference(receiver.stack, request.query.get("tag", ""))
        deployed_tag = request.query.get("deployed")
        deployed = files.image_reference(receiver.stack, deployed_tag) if deployed_tag else None
        files.manager.require_local_manager()

        async with receiver.receive_as_entries(stream_request_body(request)) as tree:
            await files.store_tree(reference, tree, deployed)
        return http.json_response({"Image": str(reference)}, 201)

    def with_receiver(handler: Callable[[web.Request, TreeReceiver], Awaitable[web.Response]]) -> http.Handler:
        async def handle(request: web.Request) -> web.Response:
            stack = request.query.get("stack", "")
            async with access.previews.register_and_confine(stack) as preview_id:
                return await handler(request, create_tree_receiver(request, builder, stack, preview_id))

        return handle

    return [
        web.post(MISSING_CONTENT_PATH, with_receiver(find_missing)),
        web.post(RECOVER_CONTENT_PATH, with_receiver(recover)),
        web.post(FILES_FROM_CONTENT_PATH, with_receiver(store_files)),
    ]


def create_tree_receiver(
    request: web.Request, builder: LocalImageBuilder, stack: str, preview_id: str = ""
) -> TreeReceiver:
    """Return the receiver of the tree that the request names. Raises Forbidden and InvalidArgument."""
    if stack:
        authorize_stack(stack)
    elif caller.current_caller().role == DEPLOY:
        raise Forbidden(f"role {DEPLOY} can only send content for its stacks: set the parameter 'stack'")

    if not (name := request.query.get("tree")):
        raise InvalidArgument("missing required parameter 'tree'")
    return TreeReceiver(builder, stack, name, preview_id)
