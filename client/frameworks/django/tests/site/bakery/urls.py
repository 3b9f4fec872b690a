from bakery.models import Order
from bakery.tasks import bake
from django.db import transaction
from django.http import JsonResponse
from django.urls import path


@transaction.atomic
def order(request):
    result = bake.enqueue(Order.objects.create().pk)
    if "refuse" in request.GET:
        transaction.set_rollback(True)
    return JsonResponse({"id": result.id})


def status(_, result_id):
    result = bake.get_result(result_id)
    return JsonResponse({"status": result.status, "value": result.return_value if result.is_finished else None})


urlpatterns = [path("orders", order), path("orders/<result_id>", status)]
