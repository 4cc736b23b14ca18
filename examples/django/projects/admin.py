from django.contrib import admin

from .models import Project

admin.site.register(Project, filter_horizontal=["members"])
