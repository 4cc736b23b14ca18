from django.contrib import admin
from django.contrib.auth.views import LoginView, LogoutView
from django.urls import path

from . import hooks, views

urlpatterns = [
    path("", views.projects, name="projects"),
    path("chat/", views.chat, name="chat"),
    path("chat/token", views.token, name="token"),
    path("chat/profiles", views.profiles, name="profiles"),
    path("chat/check", hooks.check_message),
    path("chat/events", hooks.receive_event),
    path("login/", LoginView.as_view(redirect_authenticated_user=True), name="login"),
    path("logout/", LogoutView.as_view(), name="logout"),
    path("admin/", admin.site.urls),
]
