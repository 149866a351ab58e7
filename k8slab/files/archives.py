"""Read the files of a tar archive in memory, so that nothing is extracted to the disk."""

import io
import tarfile
from collections.abc import Callable, Iterator
from pathlib import PurePosixPath
from typing import Final

from k8slab.errors import InputError
from k8slab.files.chunks import ChunkStream

TAR_SUFFIXES: Final = (".tar", ".tar.gz", ".tgz")


def is_tar(start: bytes) -> bool:
    """Return whether uncompressed content is a tar archive, given at least its first 512 bytes."""
    return start[257:262] == b"ustar" and b"\0" in start[:257]


def tar_files(
    chunks: Iterator[bytes], name: str, is_wanted: Callable[[PurePosixPath], bool]
) -> dict[PurePosixPath, bytes | None]:
    """Return the content of each file by path. It is None for a link, and for a file that is not wanted."""
    files: dict[PurePosixPath, bytes | None] = {}
    stream = ChunkStream(chunks, name)
    try:
        with tarfile.open(fileobj=io.BufferedReader(stream), mode="r|") as archive:
            for member in archive:
                path = PurePosixPath(member.name.lstrip("/"))
                # A sparse file could expand beyond the limit that applies to the chunks.
                content = archive.extractfile(member) if member.isfile() and not member.issparse() else None
                if not member.isdir():
                    files[path] = content.read() if content is not None and is_wanted(path) else None
            # tarfile takes the end of the data after any file for the end of the archive.
            if stream.tell() < archive.offset + tarfile.BLOCKSIZE:
                raise tarfile.ReadError
    except tarfile.TarError as error:
        raise InputError(f"{name}: the tar archive is truncated or damaged. Copy or download it again.") from error
    return files
