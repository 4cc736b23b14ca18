from django.conf import settings
from django.db import models


class Project(models.Model):
    name = models.CharField(max_length=100)
    members = models.ManyToManyField(settings.AUTH_USER_MODEL, related_name="projects", blank=True)

    def __str__(self) -> str:
        return self.name


class Deletion(models.Model):
    """Records a deleted project or user, or outdated tokens, until Wukong has caught up with that change."""

    kind = models.CharField(max_length=10)  # "project", "user" or "tokens"
    object_id = models.CharField(max_length=64)  # A user's primary key can be a UUID.
