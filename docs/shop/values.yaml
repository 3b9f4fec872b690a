# Values of kvorum's chart that admit the shop.
access:
  users:
    shop:
      serviceAccounts: [shop/web]
      grants: [{rights: [read, write], subspace: shop}]
