"""Give one run of an experiment its own copies of the user's objects."""

from typing import Any

from k8slab._user_code.copies import ObjectCopier, copy_for_run
from k8slab._user_code.fingerprint import is_same
from k8slab._user_code.random_use import library_objects
from k8slab._user_code.separation import separations
from k8slab.domain.notices import warn_of_input


class OwnObjects[T]:
    """Encloses one run of an experiment, and then warns of each change that only a part of its code could see.

    value : the result of `copy_for_run`, which `with` also returns
    data  : see `ObjectCopier`
    """

    def __init__(self, original: T, data: dict[int, Any] | None = None) -> None:
        self._copier = ObjectCopier(data=data)
        self.value: T = self._copier.copy(original)
        self._is_copy = self.value is not original

    def __enter__(self) -> T:
        return self.value

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is not None or not self._is_copy:
            return
        for item in library_objects(self.value) if self._copier.tied else ():
            if id(item) in self._copier.tied:
                warn_of_input(
                    f"Each run has its own copy of your objects, but your {type(item).__name__} is shared, and still "
                    "refers to the originals. Keep it in an attribute of the object that uses it."
                )
        reported = set()
        for name, own, other, _originals in separations(self.value, self._copier):
            # Copying turns the lists of a class into attributes, so only two copies are comparable.
            if name not in reported and not is_same(copy_for_run(own), copy_for_run(other.value)):
                reported.add(name)
                reader = getattr(other.owner, "__qualname__", other.label).rpartition("<locals>.")[2]
                warn_of_input(
                    f"Each run has its own copy of {name}, but {reader} does not share it with your other code, so "
                    f"neither sees the other's changes. Pass it as an argument, as in "
                    f"{reader.partition('.')[0]}({name}), and keep it in a class as self.{name}."
                )
