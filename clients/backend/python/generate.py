"""The build hook that generates the messages and the typed calls from the contract."""

import pathlib
import re
import shutil
import tempfile
import textwrap
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from grpc_tools import protoc
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

FILES = ["carillon/v1/chat.proto", "carillon/v1/backend.proto", "carillon/v1/moderation.proto"]
# The directory with google/protobuf/descriptor.proto.
STANDARD_PROTOS = pathlib.Path(protoc.__file__).with_name("_proto")
# The field numbers in the path of a method's comment, from descriptor.proto.
SERVICE_FIELD, METHOD_FIELD = 6, 2

MESSAGES = '''"""The messages of carillon.v1."""

from .backend_pb2 import *
from .chat_pb2 import *  # type: ignore[no-redef, unused-ignore]
from .moderation_pb2 import *  # type: ignore[no-redef, unused-ignore]
'''
SERVICES = '''"""The calls of carillon.v1."""

from . import v1
from ._channels import AsyncCaller, Caller
'''
SERVICE = '''

class {prefix}{service}:
    """The calls of carillon.v1.{service}. Each raises `CarillonError` if it fails."""

    def __init__(self, caller: {prefix}Caller) -> None:
        self._caller = caller
'''
METHOD = '''
    {define} {name}(
        self, request: v1.{request}, *, timeout_s: float | None = None
    ) -> v1.{response}:
        r"""{comment}
        """
        return {wait}self._caller.call("{path}", request, v1.{response}, timeout_s)
'''


def services(file: FileDescriptorProto, *, is_async: bool) -> str:
    """Returns a class for each service, with a method for each unary call."""
    comments = {tuple(at.path): at.leading_comments for at in file.source_code_info.location}
    code = ""
    for i, service in enumerate(file.service):
        code += SERVICE.format(prefix="Async" if is_async else "", service=service.name)
        for j, method in enumerate(service.method):
            if method.client_streaming or method.server_streaming:
                continue
            comment = textwrap.dedent(comments[SERVICE_FIELD, i, METHOD_FIELD, j])
            code += METHOD.format(
                define="async def" if is_async else "def",
                wait="await " if is_async else "",
                name=re.sub(r"(?<!^)(?=[A-Z])", "_", method.name).lower(),
                path=f"/{file.package}.{service.name}/{method.name}",
                request=method.input_type.rsplit(".", 1)[1],
                response=method.output_type.rsplit(".", 1)[1],
                comment=textwrap.indent(comment, 8 * " ").strip(),
            )
    return code


class GenerateHook(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        contract = pathlib.Path(self.root, "../../../node/proto/proto").resolve()
        self.output = output = pathlib.Path(tempfile.mkdtemp(prefix="carillon-backend-"))
        options = [f"-I{contract}", f"-I{STANDARD_PROTOS}"]
        options += [f"--python_out={output}", f"--pyi_out={output}"]
        options += [f"--descriptor_set_out={output}/contract", "--include_source_info"]
        if protoc.main(["protoc", *options, *FILES]) != 0:
            raise RuntimeError(f"cannot compile the contract in {contract}; build in a whole clone")

        # Other projects have a package `carillon`, so the modules move into this package.
        messages = output / "carillon/v1"
        for module in messages.iterdir():
            code = module.read_text().replace("from carillon.v1 import", "from . import")
            module.write_text(re.sub(r"carillon(?=\.v1\.\w+_pb2')", "carillon_backend", code))
        (messages / "__init__.py").write_text(MESSAGES)

        files = FileDescriptorSet.FromString((output / "contract").read_bytes()).file
        classes = (services(file, is_async=flag) for file in files for flag in (False, True))
        (output / "_services.py").write_text(SERVICES + "".join(classes))
        build_data["force_include"][str(messages)] = "carillon_backend/v1"
        build_data["force_include"][str(output / "_services.py")] = "carillon_backend/_services.py"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        shutil.rmtree(self.output)
