"""A user model that differs from Django's own as much as it can. test_django.py adds it to a copy of the example."""

import uuid

from django.contrib.auth.models import AbstractBaseUser
from django.db import models


class Account(AbstractBaseUser):
    USERNAME_FIELD = "handle"

    key = models.UUIDField(primary_key=True, default=uuid.uuid4)
    handle = models.CharField(max_length=50, unique=True)
    has_left = models.BooleanField(default=False)

    @property
    def is_active(self) -> bool:
        return not self.has_left
