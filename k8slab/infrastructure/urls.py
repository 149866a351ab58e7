"""Connection URLs, which may contain passwords."""

import re
from urllib.parse import parse_qsl, unquote, urlsplit

from k8slab.errors import InputError


class ServerUrl:
    """A URL whose text form has no password and no query, so that messages can name the server.

    example : a valid URL, for the error about an invalid one
    """

    def __init__(self, url: str, example: str) -> None:
        invalid = InputError(
            f"the URL is not valid; expected one such as {example}. "
            "Percent-encode the characters @ : / ? # [ ] in a password"
        )
        if not isinstance(url, str) or not re.match(r"[\w+]+://", url):
            raise invalid
        try:
            parts = urlsplit(url)
            _ = parts.port
        except ValueError:
            raise invalid from None  # the original message can quote a part of the password
        # Any other "@" suggests that a special character has ended the password early.
        if parts.netloc and url.count("@") != int("@" in parts.netloc):
            raise invalid
        in_query = [value for key, value in parse_qsl(parts.query) if "password" in key.lower()]
        self._secrets = [secret for secret in (unquote(parts.password or ""), *in_query) if secret]
        login = f"{parts.username or ''}{':***' if parts.password else ''}@" if "@" in parts.netloc else ""
        self._shown = f"{parts.scheme}://{login}{parts.netloc.rpartition('@')[2]}{parts.path}"

    def __str__(self) -> str:
        return self._shown

    def redact(self, message: object) -> str:
        """Return the first line of a driver's message, without the password."""
        text = str(message).strip()
        for secret in self._secrets:
            text = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", "***", text)
        return text.partition("\n")[0].rstrip(".")
