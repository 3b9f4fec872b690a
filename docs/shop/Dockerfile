# In the root of the repository: docker build -t shop:dev -f docs/shop/Dockerfile .
FROM python:3.14-slim-bookworm
WORKDIR /src
COPY pyproject.toml README.md LICENSE ./
COPY client client
COPY service service
RUN python -m venv --without-pip /opt/shop \
    && pip --python /opt/shop/bin/python install --no-cache-dir '.[cron]' fastapi uvicorn
COPY docs/shop/shop.py .
ENV PATH=/opt/shop/bin:$PATH
USER 10001:10001
CMD ["uvicorn", "--host", "0.0.0.0", "--no-access-log", "shop:app"]
