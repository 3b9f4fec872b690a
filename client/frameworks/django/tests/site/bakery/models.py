from django.db import models


class Order(models.Model):
    state = models.TextField(default="new")

    def __str__(self):
        return self.state
